//! `hadal getconf`: prints the effective configuration and the source of each value.

use crate::common::console::Console;
use crate::common::global::Global;
use crate::common::settings;
use anyhow::{Context, Result, anyhow};
use clap::Args;
use hadal_config::config::Member;
use hadal_config::{Config, Loaded, Origin, hadoop_site};
use serde_json::json;

/// What to print.
#[derive(Args, Clone, Debug)]
#[group(multiple = false)]
pub(crate) struct GetconfArgs {
    /// Print the value of one setting, given as section.key or by its Hadoop name
    #[arg(long = "confKey", alias = "conf-key", value_name = "KEY")]
    conf_key: Option<String>,
    /// Print the addresses of the NameNodes
    #[arg(long = "namenodes", alias = "nnRpcAddresses")]
    namenodes: bool,
    /// Print the addresses of the JournalNodes
    #[arg(long = "journalNodes", alias = "journalnodes")]
    journalnodes: bool,
    /// Print a configuration file that lists every setting with its default value and description
    #[arg(long = "defaults")]
    defaults: bool,
}

/// Runs the command.
pub(crate) fn run(global: &Global, console: &Console, args: &GetconfArgs) -> Result<i32> {
    let loaded = global.load(console)?;
    let cluster = &loaded.config.cluster;
    match &args.conf_key {
        Some(key) => print_setting(console, &loaded, key)?,
        None if args.namenodes => members(console, cluster.all_namenodes().collect()),
        None if args.journalnodes => members(console, cluster.all_journalnodes().collect()),
        None if args.defaults => defaults(console),
        None => print_all(console, &loaded)?,
    }
    console.flush();
    Ok(0)
}

fn print_setting(console: &Console, loaded: &Loaded, requested_key: &str) -> Result<()> {
    if requested_key == "dfs.nameservices" && !loaded.config.cluster.nameservices.is_empty() {
        return nameservices(console, loaded, requested_key);
    }
    if settings::is_default_fs(requested_key) {
        return default_fs(console, loaded, requested_key);
    }
    let mut security = hadoop_site::security(&loaded.config.security).into_iter();
    if let Some(property) = security.find(|it| it.name == requested_key) {
        let key = format!("security.{}", property.setting);
        let origin = loaded.value(&key).map_or(Origin::Default, |(_, it)| it);
        print_value(console, &key, &property.value, &origin);
        return Ok(());
    }
    let key = match settings::hadal_key(requested_key) {
        key if key == requested_key => key,
        // With `-D`, Hadoop's names set the client's value. Here they mean the cluster's default.
        "client.replication" => "namenode.replication",
        "client.block_size" => "namenode.block_size",
        key => key,
    };
    let Some((value, origin)) = loaded.value(key) else {
        // Try to set the unknown key. This fails with an error that suggests the closest valid key.
        let nearest = hadal_config::load(None, [], &[(key.to_owned(), String::new())]);
        let hint = nearest.err().map_or_else(String::new, |error| {
            let text = error.to_string();
            text.split_once("; ")
                .map_or_else(String::new, |(_, hint)| format!(" {hint}"))
        });
        return Err(anyhow!("Configuration {requested_key} is missing.{hint}"));
    };
    print_value(console, key, &value, &origin);
    Ok(())
}

fn print_value(console: &Console, key: &str, value: &str, origin: &Origin) {
    if console.json {
        console.json(&json!({ "key": key, "value": value, "origin": origin.to_string() }));
    } else {
        console.line(value);
        console.remark(format!("{key}: {origin}"));
    }
}

/// Prints the default file system's URI, which is derived from the cluster configuration rather
/// than stored as a setting.
fn default_fs(console: &Console, loaded: &Loaded, requested_key: &str) -> Result<()> {
    let cluster = &loaded.config.cluster;
    let uri = hadoop_site::default_fs(cluster).with_context(|| {
        format!("Configuration {requested_key} is missing. It is derived from cluster.nameservice or cluster.namenodes, and neither is set")
    })?;
    let key = match cluster.nameservice.as_str() {
        "" => "cluster.namenodes",
        _ => "cluster.nameservice",
    };
    let origin = loaded.value(key).map(|(_, origin)| origin.to_string());
    let origin = origin.unwrap_or_default();
    if console.json {
        console.json(&json!({ "key": requested_key, "value": uri, "origin": origin }));
    } else {
        console.line(uri);
        console.remark(format!("{requested_key}: {key} in {origin}"));
    }
    Ok(())
}

/// Prints all nameservices, which Hadoop lists under a single key.
fn nameservices(console: &Console, loaded: &Loaded, requested_key: &str) -> Result<()> {
    let names = loaded.config.cluster.nameservice_names().join(",");
    let origin = loaded.value("cluster.nameservices");
    let origin = origin.map_or_else(String::new, |(_, origin)| origin.to_string());
    if console.json {
        console.json(&json!({ "key": requested_key, "value": names, "origin": origin }));
    } else {
        console.line(names);
        console.remark(format!(
            "cluster.nameservice, cluster.nameservices: {origin}"
        ));
    }
    Ok(())
}

fn members(console: &Console, members: Vec<&Member>) {
    if console.json {
        let rows: Vec<_> = members
            .iter()
            .map(|member| json!({ "id": member.id, "address": member.address.to_string() }))
            .collect();
        console.json(&json!(rows));
        return;
    }
    let hosts: Vec<String> = members
        .iter()
        .map(|member| member.address.to_string())
        .collect();
    console.line(hosts.join(" "));
}

fn defaults(console: &Console) {
    if !console.json {
        return Config::template()
            .lines()
            .for_each(|line| console.line(line));
    }
    let sections = Config::reference().into_iter();
    let settings = sections.flat_map(|section| section.settings);
    let rows: Vec<_> = settings
        .map(|it| json!({ "key": it.key, "default": it.default, "form": it.form, "about": it.about }))
        .collect();
    console.json(&json!(rows));
}

fn print_all(console: &Console, loaded: &Loaded) -> Result<()> {
    let table = toml::Table::try_from(&loaded.config)?;
    let keys = table.iter().flat_map(|(section, values)| {
        let names = values.as_table().into_iter().flat_map(toml::Table::keys);
        names.map(move |name| format!("{section}.{name}"))
    });
    let mut rows = Vec::new();
    for key in keys {
        let Some((value, origin)) = loaded.value(&key) else {
            continue;
        };
        if console.json {
            rows.push(json!({ "key": key, "value": value, "origin": origin.to_string() }));
        } else {
            console.line(format!("{key} = {value}  # {origin}"))
        }
    }
    if console.json {
        console.json(&json!(rows));
    }
    Ok(())
}
