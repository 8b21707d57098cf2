//! Obtains tickets from real KDCs. Each function returns the path of a credential cache.
//!
//! A process has only one Kerberos configuration, but tests run several KDCs at once. Each cache
//! therefore holds the service tickets, and the test process never contacts a KDC.

use harness::TestCluster;
use std::path::PathBuf;

pub(super) const NAMENODE: &str = "nn/localhost@HADAL.TEST";
pub(super) const HTTP: &str = "HTTP/localhost@HADAL.TEST";
/// A user who would be the superuser if the realm were ignored.
pub(super) const FOREIGNER: &str = "hdfs/laptop@OTHER.TEST";

/// Runs `script`, which fills the cache `name` and finds the cluster's directory in `$root`.
fn fill_cache(cluster: &TestCluster, name: &str, script: &str) -> PathBuf {
    let root = cluster.root().display().to_string();
    let variables = format!(r#"KRB5_CONFIG="$root/krb5.conf" KRB5CCNAME=FILE:{name}"#);
    cluster
        .script(&format!("root='{root}'; export {variables}; {script}"))
        .ok();
    cluster.local(name)
}

pub(super) fn valid(cluster: &TestCluster, user: &str) -> PathBuf {
    let script =
        format!(r#"kinit -kt "$root/keytabs/{user}.keytab" {user}; kvno {NAMENODE} {HTTP}"#);
    fill_cache(cluster, user, &script)
}

/// Returns the cache of a user who last ran `kinit` too long ago.
pub(super) fn stale(cluster: &TestCluster) -> PathBuf {
    let script = r#"kinit -l -1h -kt "$root/keytabs/alice.keytab" alice"#;
    fill_cache(cluster, "stale", script)
}

/// Obtains a ticket for `service` that expired an hour ago, well beyond the allowed clock skew.
pub(super) fn expired(cluster: &TestCluster, service: &str) -> PathBuf {
    let script = format!(r#"kinit -l -1h -S {service} -kt "$root/keytabs/alice.keytab" alice"#);
    let path = fill_cache(cluster, "expired", &script);
    // The library does not send a ticket that it knows has expired, so change the unencrypted copy
    // of the end time. It follows the login time and the start time, which are equal.
    let mut cache = std::fs::read(&path).unwrap();
    let time = |at: usize| u32::from_be_bytes(cache[at..at + 4].try_into().unwrap());
    let is_end = |&at: &usize| {
        time(at - 8) == time(at - 4)
            && (3_500..4_000).contains(&time(at - 4).wrapping_sub(time(at)))
    };
    let at = (8..cache.len() - 4)
        .find(is_end)
        .expect("the cache holds an expired ticket");
    let end = time(at) + 7_200;
    cache[at..at + 4].copy_from_slice(&end.to_be_bytes());
    std::fs::write(&path, cache).unwrap();
    path
}

/// Creates a second realm that the cluster's realm trusts, and logs in there as [`FOREIGNER`].
pub(super) fn foreign(cluster: &TestCluster) -> PathBuf {
    let address = format!("127.0.0.1:{}", cluster.ports().spare());
    // The path of the PID file lets the cluster's reaper find and stop this KDC.
    let script = format!(
        r#"
cat >other.conf <<END
[realms]
OTHER.TEST = {{
    kdc = {address}
    kdc_listen = {address}
    kdc_tcp_listen = {address}
    database_name = $PWD/other.db
    key_stash_file = $PWD/other.stash
}}
END
export KRB5_CONFIG="$PWD/other.conf:$KRB5_CONFIG" KRB5_KDC_PROFILE="$PWD/other.conf"
PATH=$PATH:/usr/sbin
other() {{ kadmin.local -r OTHER.TEST -p admin "$@"; }}
kdb5_util -r OTHER.TEST -P master create -s
for kadmin in other "$root/kadmin"; do
    "$kadmin" addprinc -pw trust krbtgt/HADAL.TEST@OTHER.TEST
done
other addprinc -randkey {FOREIGNER}
other ktadd -k other.keytab {FOREIGNER}
krb5kdc -r OTHER.TEST -P "$root/other.pid"
kinit -kt other.keytab {FOREIGNER}
kvno {NAMENODE} {HTTP}"#
    );
    fill_cache(cluster, "foreign", &script)
}
