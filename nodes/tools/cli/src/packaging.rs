//! Tests for the packages' source files in `packaging`. Package installation is tested in
//! `tests/programs/hosts`.

use crate::handbook::read;
use hadal_datanode_launcher::write_buffers::{DIR_VARIABLE, PACKAGED_DIR};
use std::ffi::OsString;
use std::path::Path;

/// Guarantee: every file listed for the package exists.
#[test]
fn every_packaged_file_exists() {
    let files = read("../../packaging/files");
    let lines = files.lines().filter(|line| !line.starts_with('#'));
    let sources: Vec<&str> = lines.filter_map(|line| line.split(' ').next()).collect();
    assert!(sources.len() > 5, "{sources:?}");
    for source in sources {
        let path = source.split('*').next().unwrap_or_default();
        let path = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../../packaging")
            .join(path);
        let exists = match std::fs::read_dir(&path) {
            Ok(mut files) => files.next().is_some(),
            Err(_) => path.is_file(),
        };
        assert!(
            exists,
            "{source} is listed in packaging/files but does not exist"
        );
    }
}

/// Guarantee: a systemd unit restarts its node, unless the node refused to start because of its
/// data. If that data belongs to another cluster, for example, a restart cannot help.
#[test]
fn systemd_units_are_valid_and_do_not_restart_rejected_nodes() {
    let template = read("../../packaging/hadal-ROLE@.service");
    for role in ["namenode", "journalnode", "datanode"] {
        let unit = template.replace("ROLE", role).replace("%i", "node1");
        let unit = unit.replace(&format!("#{role}: "), "");
        let value = |key: &str| {
            let mut lines = unit.lines();
            let value = lines.find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
            value.unwrap_or_else(|| panic!("{role} has no {key}"))
        };
        let command = value("ExecStart").split(' ').map(OsString::from);
        let parsed = crate::parse(command);
        assert!(parsed.is_ok_and(|cli| cli.is_supported()), "{role}");
        if role == "datanode" {
            assert!(unit.contains(&format!("\nEnvironment={DIR_VARIABLE}={PACKAGED_DIR}\n")));
            let drain = crate::parse(value("ExecStopPost").split(' ').map(OsString::from));
            assert!(drain.is_ok_and(|cli| cli.is_supported()));
        }
        assert_eq!(
            value("RestartPreventExitStatus"),
            hadal_namenode::EXIT_REFUSED.to_string()
        );
    }
}
