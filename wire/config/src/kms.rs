//! The `[kms]` section.

use crate::declare::{Form, SectionText, SettingText, section};
use crate::units::Duration;
use hadal_env::Address;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The upper limit for `kms.queue_len`.
pub const QUEUE_LEN_MAX: usize = 4_096;

section! {
    /// The Key Management Server (KMS) that holds the keys of encryption zones.
    pub struct Kms {
        /// The address of Hadoop's or Ranger's KMS, such as `kms://https@kms1;kms2:9600/kms`. If
        /// empty, no zones or encrypted files can be created. Must be the same on all NameNodes,
        /// which pass it on to clients.
        #[hadoop("hadoop.security.key.provider.path")]
        pub uri: String = String::new(),
        /// A PEM file with the CAs that may sign the KMS's certificate. If empty, the system's CAs
        /// are used.
        pub ca_file: PathBuf = PathBuf::new(),
        /// How long to wait for one host of the KMS before trying the next. Hadoop waits a minute.
        pub timeout: Duration = Duration(10_000),
        /// The maximum number of wrapped keys that a NameNode keeps ready for each zone key, up to
        /// 4096. Each new file takes one.
        #[hadoop("hadoop.security.kms.client.encrypted.key.cache.size", UpTo(QUEUE_LEN_MAX as u32))]
        pub queue_len: usize = 500,
        /// How long a NameNode keeps an unused wrapped key, and thus how long new files can still
        /// get the old version of a key that was rolled. With 0, every create waits for the KMS.
        /// HDFS keeps such keys for as long as the zone is in use.
        pub queue_expiry: Duration = Duration(60_000),
    }
}

impl Kms {
    pub(crate) fn check(&self) -> Result<(), String> {
        if !self.uri.is_empty() {
            urls(&self.uri).map_err(|problem| format!("kms.uri: {problem}"))?;
        }
        if self.timeout == Duration(0) {
            return Err("kms.timeout must be greater than 0".into());
        }
        if self.queue_len > QUEUE_LEN_MAX {
            return Err(format!(
                "kms.queue_len: {} exceeds the maximum of {QUEUE_LEN_MAX}",
                self.queue_len
            ));
        }
        Ok(())
    }
}

/// Returns a URL such as `https://kms1:9600/kms` for each host in a key provider's URI.
///
/// # Errors
/// Fails if the URI is malformed, has no host, or names another kind of provider.
pub fn urls(uri: &str) -> Result<Vec<String>, String> {
    match uri.split_once("://") {
        Some(("kms", rest)) => parse(rest),
        Some((kind @ ("jceks" | "localjceks" | "bcfks" | "localbcfks" | "user"), _)) => {
            return Err(format!("Hadal does not support the {kind} key provider; serve its keys through Hadoop's KMS, and use that kms:// URI"));
        }
        _ => None,
    }
    .ok_or_else(|| format!("{uri:?} is not of the form kms://https@HOST[;HOST]:PORT/kms"))
}

fn parse(text: &str) -> Option<Vec<String>> {
    let (scheme, rest) = text.split_once('@')?;
    let default_port = match scheme {
        "http" => "80",
        "https" => "443",
        _ => return None,
    };
    if rest.contains(|it: char| !it.is_ascii_graphic() || "@?#,".contains(it)) {
        return None;
    }
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let split = authority
        .rsplit_once(':')
        .filter(|_| !authority.ends_with(']'));
    let (hosts, port) = split.unwrap_or((authority, default_port));
    let url = |host: &str| {
        let address: Address = format!("{host}:{port}").parse().ok()?;
        Some(format!(
            "{scheme}://{address}{}",
            path.trim_end_matches('/')
        ))
    };
    hosts
        .split_terminator(';')
        .map(url)
        .collect::<Option<Vec<_>>>()
        .filter(|urls| !urls.is_empty())
}

#[cfg(test)]
mod tests {
    use super::urls;

    #[test]
    fn uri_lists_hosts_that_share_a_port() {
        assert_eq!(
            urls("kms://https@a;b.example:9600/kms/").unwrap(),
            ["https://a:9600/kms", "https://b.example:9600/kms"]
        );
        assert_eq!(
            urls("kms://http@[::1]/kms").unwrap(),
            ["http://[::1]:80/kms"]
        );
        for malformed in [
            "",
            "http://a:1/kms",
            "kms://a:1/kms",
            "kms://ftp@a:1",
            "kms://http@:1",
            "kms://http@a:1;b:1",
            "kms://http@a:70000",
            "kms://http@a:1/kms?doAs=x",
        ] {
            assert!(urls(malformed).is_err(), "{malformed}");
        }
        assert!(
            urls("jceks://file/keys")
                .unwrap_err()
                .contains("the jceks key provider")
        );
    }
}
