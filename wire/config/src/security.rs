//! The `[security]` section.

use crate::declare::{Form, SectionText, SettingText, choice, section};
use crate::units::Duration;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

const DAY_MS: u64 = 24 * 3_600_000;

section! {
    /// Kerberos authentication, delegation tokens and encryption for Hadoop clients.
    pub struct Security {
        /// Require a Kerberos ticket or a token from every user who has no certificate, and
        /// encrypt RPC, block transfers and HTTP. Must be the same on all hosts.
        #[hadoop("hadoop.security.authentication")]
        pub kerberos: bool = false,
        /// The Kerberos configuration file. If empty, `KRB5_CONFIG` or `/etc/krb5.conf` is used.
        pub krb5_conf: PathBuf = PathBuf::new(),
        /// The NameNodes' principal. `_HOST` stands for each NameNode's full host name, and the
        /// realm can be omitted if it is the default realm.
        #[hadoop("dfs.namenode.kerberos.principal")]
        pub namenode_principal: String = "nn/_HOST".into(),
        /// The keytab for `namenode_principal`. It is read at every login, so keys can be replaced
        /// without a restart.
        #[hadoop("dfs.namenode.keytab.file")]
        pub keytab: PathBuf = "/etc/hadal/hadal.keytab".into(),
        /// The DataNodes' principal. It is needed only for the commands that Hadoop's
        /// `hdfs dfsadmin` sends directly to a DataNode.
        #[hadoop("dfs.datanode.kerberos.principal")]
        pub datanode_principal: String = "dn/_HOST".into(),
        /// The keytab for `datanode_principal`. If empty, `keytab` is used.
        #[hadoop("dfs.datanode.keytab.file")]
        pub datanode_keytab: PathBuf = PathBuf::new(),
        /// The principal for WebHDFS and the web UI. `*` accepts every `HTTP` principal in the
        /// keytab.
        #[hadoop("dfs.web.authentication.kerberos.principal")]
        pub http_principal: String = "HTTP/_HOST".into(),
        /// The keytab for `http_principal`. If empty, `keytab` is used.
        #[hadoop("dfs.web.authentication.kerberos.keytab")]
        pub http_keytab: PathBuf = PathBuf::new(),
        /// Rules that map principals to user names. The first rule that matches wins, and a
        /// principal that matches none is rejected, unless `qualified_names` is on.
        #[hadoop("hadoop.security.auth_to_local")]
        pub auth_to_local: Vec<String> = vec!["DEFAULT".into()],
        /// Allow user names of the form `user@domain` (`hadoop.security.auth_to_local.mechanism` =
        /// `MIT`). Rules can then produce such names, and a `user@REALM` that matches no rule
        /// keeps its name. Without Kerberos, the domain is no longer stripped. Must be the same on
        /// all hosts.
        pub qualified_names: bool = false,
        /// The protection levels that Hadoop RPC clients can choose from: `authentication`,
        /// `integrity` and `privacy`. With `kerberos`, the default is `["privacy"]`.
        #[hadoop("hadoop.rpc.protection")]
        pub rpc_protection: Vec<Protection> = vec![Protection::Authentication],
        /// Accept unprotected RPC requests on a connection that negotiated `integrity` or
        /// `privacy`, as HDFS does. The Go client needs this, but it lets an attacker on the
        /// network inject calls. It does not apply to token logins, or once a client has sent a
        /// protected request.
        pub allow_unwrapped_rpc: bool = false,
        /// The protection levels for Hadoop clients' block transfers when `kerberos` is on, which
        /// makes the default `["privacy"]`. If empty, clients skip SASL and present only their
        /// block tokens.
        #[hadoop("dfs.data.transfer.protection")]
        pub data_transfer_protection: Vec<Protection> = vec![Protection::Authentication],
        /// Make Hadoop clients encrypt block transfers, whatever their own settings are. Overrides
        /// `data_transfer_protection`, and must be the same on all hosts.
        #[hadoop("dfs.encrypt.data.transfer")]
        pub encrypt_data_transfer: bool = false,
        /// The ciphers offered for `privacy` when a client logs in with a token. DIGEST-MD5, the
        /// mechanism that Hadoop uses for tokens, has only weak ones. Java and hdfs-native use
        /// `3des`, and the Go client needs `rc4`.
        pub weak_ciphers: Vec<WeakCipher> = vec![WeakCipher::TripleDes, WeakCipher::Rc4],
        /// Reject clients that would encrypt block data with a weak cipher instead of AES
        /// (`dfs.encrypt.data.transfer.cipher.suites`).
        pub require_aes: bool = false,
        /// The length of the AES keys that DataNodes choose for block transfers: 128, 192 or 256.
        #[hadoop("dfs.encrypt.data.transfer.cipher.key.bitlength", Number)]
        pub transfer_key_bits: u16 = 128,
        /// A delegation token expires unless it is renewed this often.
        #[hadoop("dfs.namenode.delegation.token.renew-interval", Milliseconds)]
        pub token_renew_interval: Duration = Duration(DAY_MS),
        /// A delegation token cannot be renewed beyond this age.
        #[hadoop("dfs.namenode.delegation.token.max-lifetime", Milliseconds)]
        pub token_max_lifetime: Duration = Duration(7 * DAY_MS),
        /// How often the key that signs delegation tokens is replaced.
        #[hadoop("dfs.namenode.delegation.key.update-interval", Milliseconds)]
        pub token_key_interval: Duration = Duration(DAY_MS),
        /// The maximum number of delegation tokens that one user can own. An expired token counts
        /// for another hour. At most 64 per MiB of the namespace's memory are allowed.
        pub max_tokens_per_user: u32 = 100_000,
        /// The maximum number of delegation tokens in a namespace, up to 256 per MiB of its memory.
        pub max_tokens: u32 = 1_000_000,
        /// The maximum number of S3 access keys that one user can have. With 0, none can be created.
        pub max_access_keys_per_user: u32 = 20,
        /// Whether access keys survive stale metadata, a rollback or `namenode -recover`.
        /// This can revive those that were revoked in the discarded edits.
        pub keep_restored_access_keys: bool = false,
        /// When `kerberos` is off, answer a request for a delegation token with a placeholder that
        /// grants no access. For tests that rely on `dfs.namenode.delegation.token.always-use`.
        pub placeholder_tokens: bool = false,
        /// Serve HTTPS instead of HTTP on every node's HTTP port. With `kerberos`, the default is
        /// `true`. Must be the same on all hosts.
        #[hadoop("dfs.http.policy")]
        pub https: bool = false,
        /// A PEM file with the certificate chain for HTTPS. If empty, the node's own certificate is
        /// used.
        pub https_certificate: PathBuf = PathBuf::new(),
        /// A PEM file with the private key for `https_certificate`.
        pub https_key: PathBuf = PathBuf::new(),
        /// Serve `/metrics` without authentication when `kerberos` is on.
        pub open_metrics: bool = false,
        /// Serve `/jmx` and `/isActive` without authentication when `kerberos` is on, as HDFS does
        /// by default. `/jmx` reveals the nodes' addresses, directories and usage.
        pub open_probes: bool = false,
    }
}

impl Security {
    /// Returns `keytab`, or `security.keytab` if `keytab` is empty.
    #[must_use]
    pub fn keytab_or_default<'a>(&'a self, keytab: &'a Path) -> &'a Path {
        if keytab.as_os_str().is_empty() {
            &self.keytab
        } else {
            keytab
        }
    }

    /// With Kerberos, encrypts every protocol for which the operator has made no choice.
    pub(crate) fn encrypt_by_default(&mut self, is_set: impl Fn(&str) -> bool) {
        if !self.kerberos {
            return;
        }
        if !is_set("security.rpc_protection") {
            self.rpc_protection = vec![Protection::Privacy];
        }
        if !is_set("security.data_transfer_protection") {
            self.data_transfer_protection = vec![Protection::Privacy];
        }
        self.https |= !is_set("security.https");
    }

    /// Rejects combinations that would lock users out or leave data open.
    pub(crate) fn check(
        &self,
        block_tokens: bool,
        hadoop_enabled: bool,
        datanode_port: u16,
    ) -> Result<(), String> {
        let levels = [&self.rpc_protection, &self.data_transfer_protection];
        let offers_privacy = self.encrypt_data_transfer
            || levels
                .iter()
                .any(|levels| levels.contains(&Protection::Privacy));
        let is_protected = levels
            .into_iter()
            .flatten()
            .any(|level| *level != Protection::Authentication);
        let must_protect_blocks = !self.data_transfer_protection.is_empty()
            && !self
                .data_transfer_protection
                .contains(&Protection::Authentication);
        let skips_sasl = (1..1024).contains(&datanode_port) && !self.encrypt_data_transfer;
        let intervals = [
            self.token_renew_interval,
            self.token_max_lifetime,
            self.token_key_interval,
        ];
        let problem = if (self.kerberos || self.encrypt_data_transfer) && !block_tokens {
            "security.kerberos and security.encrypt_data_transfer need cluster.block_tokens = true, because DataNodes would otherwise serve anyone"
        } else if self.kerberos && !hadoop_enabled {
            "security.kerberos needs hadoop.enabled = true, because users present their tickets on the Hadoop RPC port"
        } else if is_protected && !self.kerberos {
            "security.rpc_protection and security.data_transfer_protection need security.kerberos = true"
        } else if must_protect_blocks && skips_sasl {
            "Hadoop clients ignore security.data_transfer_protection on ports below 1024: use a higher one in datanode.address, or set security.encrypt_data_transfer"
        } else if self.rpc_protection.is_empty() {
            "security.rpc_protection is empty: list at least one of authentication, integrity and privacy"
        } else if offers_privacy && self.weak_ciphers.is_empty() {
            "security.weak_ciphers is empty, but Hadoop clients need one to negotiate privacy, even with AES: allow 3des, and set security.require_aes"
        } else if ![128, 192, 256].contains(&self.transfer_key_bits) {
            "security.transfer_key_bits must be 128, 192 or 256"
        } else if intervals.contains(&Duration(0)) {
            "security.token_renew_interval, token_max_lifetime and token_key_interval must be greater than 0"
        } else if self.https_certificate.as_os_str().is_empty()
            != self.https_key.as_os_str().is_empty()
        {
            "set both security.https_certificate and security.https_key, or neither"
        } else {
            return Ok(());
        };
        Err(problem.into())
    }
}

choice! {
    /// How a connection is protected after the login.
    pub enum Protection {
        /// Messages are not protected.
        Authentication = "authentication",
        /// Messages are signed.
        Integrity = "integrity",
        /// Messages are encrypted.
        Privacy = "privacy",
    }
}

choice! {
    /// A cipher of the DIGEST-MD5 mechanism.
    pub enum WeakCipher {
        /// Two-key Triple DES.
        TripleDes = "3des",
        /// RC4 with a 128-bit key.
        Rc4 = "rc4",
    }
}
