//! Host lists and racks.

use super::{Output, Properties, Result, local_path, read, syntax_error};
use serde::Deserialize;
use std::path::{Path, PathBuf};

/// An entry in HDFS's JSON hosts file.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Host {
    host_name: String,
    #[serde(default)]
    port: u16,
    admin_state: Option<String>,
    upgrade_domain: Option<String>,
    #[serde(rename = "maintenanceExpireTimeInMS")]
    maintenance_end_ms: Option<u64>,
}

fn file(site: &Properties, key: &str, conf_dir: &Path) -> Result<Option<PathBuf>> {
    Ok(site.get(key)?.map(|path| conf_dir.join(local_path(&path))))
}

pub(super) fn lists(
    site: &Properties,
    conf_dir: &Path,
    files_dir: &Path,
    output: &mut Output,
) -> Result<()> {
    let provider = site.get("dfs.namenode.hosts.provider.classname")?;
    if provider.is_some_and(|class| class.ends_with(".CombinedHostFileManager")) {
        return match file(site, "dfs.hosts", conf_dir)? {
            Some(path) => convert_json(&path, files_dir, output),
            None => Ok(()),
        };
    }
    // Hadal reads the same format, so whatever maintains these files keeps working.
    for (key, setting) in [
        ("dfs.hosts", "namenode.hosts"),
        ("dfs.hosts.exclude", "namenode.hosts_exclude"),
    ] {
        if let Some(path) = file(site, key, conf_dir)? {
            if let Err(error) = read(&path) {
                output.warn(key, format!("{error}. NameNodes need this file to start"));
            }
            output.set(setting, path.to_string_lossy());
        }
    }
    Ok(())
}

fn convert_json(path: &Path, files_dir: &Path, output: &mut Output) -> Result<()> {
    let text = read(path)?;
    // The original format is a sequence of objects without an enclosing array.
    let hosts: serde_json::Result<Vec<Host>> = if text.trim_start().starts_with('[') {
        serde_json::from_str(&text)
    } else {
        serde_json::Deserializer::from_str(&text)
            .into_iter::<Host>()
            .collect()
    };
    let (mut include, mut exclude, mut maintenance) = (String::new(), String::new(), String::new());
    for host in hosts.map_err(|error| syntax_error(path, error))? {
        // DataNodes move off privileged ports, and port 0 matches any port.
        let name = if host.port < 1024 {
            host.host_name
        } else {
            format!("{}:{}", host.host_name, host.port)
        };
        include += &format!("{name}\n");
        match (host.admin_state.as_deref(), host.maintenance_end_ms) {
            (Some("DECOMMISSIONED"), _) => exclude += &format!("{name}\n"),
            (Some("IN_MAINTENANCE"), Some(end_ms)) => maintenance += &format!("{name} {end_ms}\n"),
            (Some("IN_MAINTENANCE"), None) => maintenance += &format!("{name}\n"),
            _ => {}
        }
        if host.upgrade_domain.is_some() {
            output.warn(
                "dfs.hosts",
                "Hadal ignores upgrade domains, and places replicas by rack",
            );
        }
    }
    for (setting, name, contents) in [
        ("namenode.hosts", "include", include),
        ("namenode.hosts_exclude", "exclude", exclude),
        ("namenode.hosts_maintenance", "maintenance", maintenance),
    ] {
        let path = files_dir.join(name);
        output.set(setting, path.to_string_lossy());
        output.files.push((path, contents));
    }
    output.warn("dfs.hosts", format!("the JSON file becomes the files include, exclude and maintenance in {}. Copy them to every NameNode", files_dir.display()));
    Ok(())
}

pub(super) fn racks(site: &Properties, conf_dir: &Path, output: &mut Output) -> Result<()> {
    const MAPPING: &str = "net.topology.node.switch.mapping.impl";
    let class = site.get(MAPPING)?.unwrap_or_default();
    let (key, setting) = if class.is_empty() || class.contains(".ScriptBasedMapping") {
        ("net.topology.script.file.name", "datanode.rack_script")
    } else if class.ends_with(".TableMapping") {
        ("net.topology.table.file.name", "datanode.rack_table")
    } else {
        output.warn(MAPPING, format!("Hadal cannot run {class}, so all DataNodes will be in one rack. List the racks from `hdfs dfsadmin -printTopology` in datanode.rack_table"));
        return Ok(());
    };
    if let Some(path) = file(site, key, conf_dir)? {
        output.warn(
            key,
            format!(
                "each DataNode looks up its own rack, so it needs {} on its host to start",
                path.display()
            ),
        );
        output.set(setting, path.to_string_lossy());
    }
    Ok(())
}
