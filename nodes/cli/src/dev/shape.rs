//! The number of nodes of a development cluster and its ports, remembered in its directory, so that it restarts as it
//! was.

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// Options of `dev`. What is not given stays as it was, or is the default of a new cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct UpArgs {
    /// Where everything is kept.
    pub(crate) dir: PathBuf,
    /// Nameservices.
    pub(crate) nameservices: Option<u16>,
    /// NameNodes of each nameservice.
    pub(crate) namenodes: Option<u16>,
    /// JournalNodes.
    pub(crate) journalnodes: Option<u16>,
    /// DataNodes. With more than there are, the cluster grows.
    pub(crate) datanodes: Option<u16>,
    /// Threads of each DataNode.
    pub(crate) shards: Option<u16>,
    /// First port.
    pub(crate) port_base: Option<u16>,
    /// Delete the existing cluster.
    pub(crate) fresh: bool,
    /// Return once the cluster is ready.
    pub(crate) detach: bool,
}

/// What is remembered of a cluster between commands.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Shape {
    #[serde(default = "one")]
    pub(crate) nameservices: u16,
    /// NameNodes of each nameservice.
    pub(crate) namenodes: u16,
    pub(crate) journalnodes: u16,
    pub(crate) datanodes: u16,
    /// Threads of each DataNode.
    pub(crate) shards: u16,
    pub(crate) port_base: u16,
    /// The directory that the configuration names: where the cluster was when it was written.
    pub(crate) dir: PathBuf,
}

/// Clusters had one nameservice before the number was remembered.
fn one() -> u16 {
    1
}

impl Shape {
    /// A new cluster in `dir`.
    pub(crate) fn new(args: &UpArgs, dir: &Path) -> Self {
        Self {
            nameservices: args.nameservices.unwrap_or(1),
            namenodes: args.namenodes.unwrap_or(2),
            journalnodes: args.journalnodes.unwrap_or(3),
            datanodes: args.datanodes.unwrap_or(3),
            shards: args.shards.unwrap_or(1),
            port_base: args.port_base.unwrap_or(18_000),
            dir: dir.to_owned(),
        }
    }

    /// What is remembered in `dir`; `None` when there is nothing.
    pub(crate) fn read(dir: &Path) -> Result<Option<Self>> {
        let path = file(dir);
        if !path.exists() {
            return Ok(None);
        }
        let text = std::fs::read_to_string(&path)
            .with_context(|| format!("cannot read {}", path.display()))?;
        let shape = serde_json::from_str(&text)
            .with_context(|| format!("{} is damaged", path.display()))?;
        Ok(Some(shape))
    }

    pub(crate) fn write(&self, dir: &Path) -> Result<()> {
        write_whole(&file(dir), &serde_json::to_string_pretty(self)?)
    }

    /// The cluster with these options applied. DataNodes may be added. Options that contradict the existing cluster
    /// are refused: data would not be found, or two clusters would mix.
    pub(crate) fn adjusted(&self, args: &UpArgs) -> Result<Self> {
        let dir = args.dir.display();
        for (name, given, known, what) in [
            (
                "nameservices",
                args.nameservices,
                self.nameservices,
                "nameservices",
            ),
            ("namenodes", args.namenodes, self.namenodes, "NameNodes"),
            (
                "journalnodes",
                args.journalnodes,
                self.journalnodes,
                "JournalNodes",
            ),
            ("shards", args.shards, self.shards, "per DataNode"),
        ] {
            if let Some(given) = given.filter(|given| *given != known) {
                bail!(
                    "--{name} {given}: the cluster in {dir} has {known} {what}; leave the option out to start it as it is, or begin anew with --fresh"
                );
            }
        }
        if let Some(given) = args.port_base.filter(|given| *given != self.port_base) {
            bail!(
                "--port-base {given}: the cluster in {dir} has the ports from {} on; leave the option out to start it as it is, or begin anew with --fresh",
                self.port_base
            );
        }
        let datanodes = args.datanodes.unwrap_or(self.datanodes);
        if datanodes < self.datanodes {
            bail!(
                "--datanodes {datanodes}: the cluster in {dir} has {} DataNodes, and only more can be added; leave the option out to start it as it is, stop single ones with `hadal dev stop ID', or begin anew with --fresh",
                self.datanodes
            );
        }
        Ok(Self {
            datanodes,
            ..self.clone()
        })
    }
}

fn file(dir: &Path) -> PathBuf {
    dir.join("cluster.json")
}

/// Writes a file atomically: it is there completely or not at all.
pub(crate) fn write_whole(path: &Path, text: &str) -> Result<()> {
    let new = path.with_extension("new");
    std::fs::write(&new, text)
        .and_then(|()| std::fs::rename(&new, path))
        .with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_comes_back_as_it_was_and_may_only_grow() {
        let args = |datanodes| UpArgs {
            dir: "/c".into(),
            datanodes,
            ..UpArgs::default()
        };
        let five = Shape::new(&args(Some(5)), Path::new("/c"));
        assert_eq!(five.adjusted(&args(None)).unwrap(), five);
        assert_eq!(five.adjusted(&args(Some(7))).unwrap().datanodes, 7);
        let refused = |args: UpArgs| five.adjusted(&args).unwrap_err().to_string();
        let fewer = refused(args(Some(3)));
        assert!(
            fewer.starts_with("--datanodes 3: the cluster in /c has 5 DataNodes"),
            "{fewer}"
        );
        for (contradicting, start) in [
            (
                UpArgs {
                    port_base: Some(19_000),
                    ..args(None)
                },
                "--port-base 19000: the cluster in /c has the ports from 18000 on",
            ),
            (
                UpArgs {
                    namenodes: Some(1),
                    ..args(None)
                },
                "--namenodes 1: the cluster in /c has 2 NameNodes",
            ),
            (
                UpArgs {
                    journalnodes: Some(5),
                    ..args(None)
                },
                "--journalnodes 5: the cluster in /c has 3 JournalNodes",
            ),
        ] {
            let refused = refused(contradicting);
            assert!(refused.starts_with(start), "{refused}");
        }
    }
}
