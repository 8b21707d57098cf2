//! Tests of what the Debian package is made of, in `packaging`. `tests/programs/hosts` installs it.

use crate::handbook::read;
use std::ffi::OsString;
use std::path::Path;

#[test]
fn every_file_of_the_package_is_there() {
    let manifest: toml::Table = toml::from_str(&read("Cargo.toml")).expect("the manifest");
    let package = &manifest["package"]["metadata"]["deb"];
    let assets = package["assets"].as_array().expect("a list");
    let sources = assets
        .iter()
        .map(|asset| asset[0].as_str().expect("a path"));
    let sources: Vec<&str> = sources
        .chain([
            package["license-file"][0].as_str().expect("a path"),
            package["maintainer-scripts"].as_str().expect("a path"),
        ])
        .collect();
    assert!(sources.len() > 5, "{sources:?}");
    for source in sources {
        // The build makes these.
        if source.starts_with("target/") || source.starts_with("../packaging/generated/") {
            continue;
        }
        let path = source.split('*').next().unwrap_or_default();
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
        let is_there = match std::fs::read_dir(&path) {
            Ok(mut files) => files.next().is_some(),
            Err(_) => path.is_file(),
        };
        assert!(is_there, "{source} is in Cargo.toml, and not in the tree");
    }
}

/// A node that refuses to start with the data of another cluster would refuse again.
#[test]
fn units_start_their_node_but_not_after_a_refusal() {
    let template = read("../packaging/hadal-ROLE@.service");
    for role in ["namenode", "journalnode", "datanode"] {
        let unit = template.replace("ROLE", role).replace("%i", "node1");
        let value = |key: &str| {
            let mut lines = unit.lines();
            let value = lines.find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
            value.unwrap_or_else(|| panic!("{role} has no {key}"))
        };
        let command = value("ExecStart").split(' ').map(OsString::from);
        let parsed = crate::parse(command);
        assert!(parsed.is_ok_and(|cli| cli.is_supported()), "{role}");
        assert_eq!(
            value("RestartPreventExitStatus"),
            hadal_namenode::EXIT_REFUSED.to_string()
        );
    }
}
