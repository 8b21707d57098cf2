//! The configuration as Hadoop's properties.

use crate::config::{Cluster, Config, Member};
use crate::security::{Protection, Security};
use crate::{Duration, Notation, Setting, Size};
use std::collections::BTreeMap;

/// Returns [`Config::settings`] under Hadoop's names and in its notation, sorted by name. Settings
/// that Hadoop lacks keep their own names.
#[must_use]
pub fn all(config: &Config) -> Vec<Setting> {
    let declarations: BTreeMap<_, _> = Config::declarations()
        .map(|(section, it)| (format!("{section}.{}", it.name), it))
        .collect();
    let security = security(&config.security);
    let mut all = BTreeMap::new();
    for mut setting in config.settings() {
        if let Some(declared) = declarations.get(&setting.key)
            && let Some(name) = declared.hadoop_name
        {
            let special = security
                .iter()
                .find(|it| it.name == name)
                .map(|it| it.value.clone());
            if let Some(value) = special.or_else(|| in_notation(&setting.value, declared.notation))
            {
                (setting.key, setting.value) = (name.into(), value);
            }
        }
        all.insert(setting.key.clone(), setting);
    }
    let scheme = if config.security.https {
        "https"
    } else {
        "http"
    };
    let mut derived = namenodes(config);
    derived.extend(default_fs(&config.cluster).map(|uri| ("fs.defaultFS".into(), uri)));
    derived.extend([
        (
            "dfs.datanode.address".into(),
            config.datanode.address.to_string(),
        ),
        (
            format!("dfs.datanode.{scheme}.address"),
            config.datanode.http.to_string(),
        ),
    ]);
    for (key, value) in derived {
        all.insert(
            key.clone(),
            Setting {
                key,
                value,
                is_default: false,
            },
        );
    }
    all.into_values().collect()
}

/// Returns `None` for a value that Hadoop cannot express, such as `auto`.
fn in_notation(text: &str, notation: Option<Notation>) -> Option<String> {
    let duration = |unit_ms: u64| {
        let Duration(ms) = text.parse().ok()?;
        Some(if ms.is_multiple_of(unit_ms) {
            (ms / unit_ms).to_string()
        } else {
            format!("{ms}ms")
        })
    };
    match notation {
        Some(Notation::Milliseconds) => duration(1),
        Some(Notation::Seconds) => duration(1_000),
        Some(Notation::Minutes) => duration(60_000),
        Some(Notation::Bytes | Notation::BytesUpTo(_)) => {
            Some(text.parse::<Size>().ok()?.0.to_string())
        }
        _ => {
            let list = toml::from_str::<BTreeMap<String, Vec<String>>>(&format!("list = {text}"));
            Some(list.map_or_else(|_| text.to_owned(), |it| it["list"].join(",")))
        }
    }
}

/// Returns the cluster's URI, equivalent to Hadoop's `fs.defaultFS`, or `None` if no NameNode is
/// configured.
#[must_use]
pub fn default_fs(cluster: &Cluster) -> Option<String> {
    match cluster.nameservice.as_str() {
        "" => {
            let first = cluster.namenodes.first()?;
            Some(format!("hdfs://{}", first.address))
        }
        name => Some(format!("hdfs://{name}")),
    }
}

/// Returns the properties by which Hadoop's clients and admin tools find the NameNodes.
#[must_use]
pub fn namenodes(config: &Config) -> Vec<(String, String)> {
    let mut all = Vec::new();
    let mut add = |suffix: &str, properties: Vec<(&str, String)>| {
        all.extend(
            properties
                .into_iter()
                .map(|(name, value)| (format!("{name}{suffix}"), value)),
        );
    };
    let names = config.cluster.nameservice_names().join(",");
    if names.is_empty() {
        if let [only] = &config.cluster.namenodes[..] {
            add("", addresses(config, only));
        }
        return all;
    }
    add("", vec![("dfs.nameservices", names)]);
    for cluster in config.cluster.nameservice_views() {
        let name = &cluster.nameservice;
        add(&format!(".{name}"), failover(config, &cluster));
        for member in &cluster.namenodes {
            add(&format!(".{name}.{}", member.id), addresses(config, member));
        }
    }
    all
}

fn failover(config: &Config, cluster: &Cluster) -> Vec<(&'static str, String)> {
    let ids: Vec<&str> = cluster.namenodes.iter().map(|it| it.id.as_str()).collect();
    let provider = "org.apache.hadoop.hdfs.server.namenode.ha.ConfiguredFailoverProxyProvider";
    // A manual `haadmin -failover` insists on a fencing method. JournalNodes fence by themselves.
    // A shared directory does not, so the method must fail there.
    let fences_itself = cluster.shared_edits_dir.as_os_str().is_empty();
    vec![
        ("dfs.ha.namenodes", ids.join(",")),
        ("dfs.client.failover.proxy.provider", provider.into()),
        (
            "dfs.ha.automatic-failover.enabled",
            config.ha.automatic.to_string(),
        ),
        ("dfs.ha.fencing.methods", format!("shell({fences_itself})")),
    ]
}

fn addresses(config: &Config, member: &Member) -> Vec<(&'static str, String)> {
    let (address, ports) = (&member.address, config.hadoop.admin_ports_of(&member.id));
    let zkfc = ports.and_then(|it| it.zkfc).unwrap_or(address.port());
    let mut properties = vec![
        ("dfs.namenode.rpc-address", address.to_string()),
        ("dfs.ha.zkfc.port", zkfc.to_string()),
    ];
    if let Some(port) = ports.and_then(|it| it.service) {
        properties.push((
            "dfs.namenode.servicerpc-address",
            address.with_port(port).to_string(),
        ));
    }
    if let Some(http) = &member.http {
        let name = if config.security.https {
            "dfs.namenode.https-address"
        } else {
            "dfs.namenode.http-address"
        };
        properties.push((name, http.to_string()));
    }
    properties
}

/// A Hadoop property that corresponds to one setting.
pub struct Property {
    /// Hadoop's name for the setting.
    pub name: &'static str,
    /// The key in the `[security]` section.
    pub setting: &'static str,
    /// The value, in Hadoop's notation.
    pub value: String,
}

/// Returns the security settings under their Hadoop names.
#[must_use]
pub fn security(security: &Security) -> Vec<Property> {
    let either = |flag, on: &str, off: &str| if flag { on } else { off }.to_owned();
    let http_keytab = security.keytab_or_default(&security.http_keytab).display();
    let datanode_keytab = security.keytab_or_default(&security.datanode_keytab);
    let rows = [
        ("datanode_keytab", datanode_keytab.display().to_string()),
        ("kerberos", either(security.kerberos, "kerberos", "simple")),
        ("auth_to_local", security.auth_to_local.join(" ")),
        ("rpc_protection", levels(&security.rpc_protection)),
        (
            "data_transfer_protection",
            levels(&security.data_transfer_protection),
        ),
        (
            "encrypt_data_transfer",
            security.encrypt_data_transfer.to_string(),
        ),
        ("https", either(security.https, "HTTPS_ONLY", "HTTP_ONLY")),
        ("namenode_principal", security.namenode_principal.clone()),
        ("datanode_principal", security.datanode_principal.clone()),
        ("http_principal", security.http_principal.clone()),
        ("keytab", security.keytab.display().to_string()),
        ("http_keytab", http_keytab.to_string()),
        (
            "token_renew_interval",
            security.token_renew_interval.0.to_string(),
        ),
        (
            "token_max_lifetime",
            security.token_max_lifetime.0.to_string(),
        ),
        (
            "token_key_interval",
            security.token_key_interval.0.to_string(),
        ),
    ];
    rows.map(|(setting, value)| Property {
        name: Config::hadoop_name(&format!("security.{setting}")),
        setting,
        value,
    })
    .into()
}

/// Lists the strongest level first, because Java picks the first one that the server offers.
fn levels(allowed: &[Protection]) -> String {
    let mut levels = vec![
        (Protection::Privacy, "privacy"),
        (Protection::Integrity, "integrity"),
        (Protection::Authentication, "authentication"),
    ];
    levels.retain(|(level, _)| allowed.contains(level));
    let names: Vec<&str> = levels.into_iter().map(|(_, name)| name).collect();
    names.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_get_hadoops_names_and_units_and_secrets_stay_hidden() {
        let mut config = Config::default();
        config.fence.command = "fence --password x".into();
        config.datanode.dirs = vec!["[SSD]/a".into(), "/b".into()];
        config.cluster.namenodes.push(Member {
            id: "nn1".into(),
            address: "nn:8020".parse().unwrap(),
            http: "nn:50070".parse().ok(),
        });
        let all = all(&config);
        for (key, value) in [
            ("dfs.blocksize", "134217728"),
            ("dfs.heartbeat.interval", "3"),
            ("dfs.datanode.data.dir", "[SSD]/a,/b"),
            ("dfs.namenode.http-address", "nn:50070"),
            ("fs.defaultFS", "hdfs://nn:8020"),
            ("hadoop.security.authentication", "simple"),
            ("namenode.trash_interval", "auto"),
            ("fence.command", "(not shown)"),
        ] {
            assert_eq!(all.iter().find(|it| it.key == key).expect(key).value, value);
        }
    }
}
