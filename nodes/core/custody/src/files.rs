//! The files in which a directory records its state. These are on-disk formats.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The names of the files and directories that a migration uses.
pub mod paths {
    use alloc::format;
    use alloc::string::String;

    /// Holds a [`Marker`](super::Marker), in one of Hadal's directories.
    pub const MARKER: &str = "import.json";
    /// Holds a [`Record`](super::Record), in one of Hadal's directories.
    pub const RECORD: &str = "export.json";
    /// The prefix of the numbered subdirectories that hold the contents of earlier imports.
    pub const SET_ASIDE: &str = "rolled-back.";
    /// The name of the directories that an export creates for HDFS.
    pub const EXPORTED: &str = "exported";
    /// The sibling in which earlier exports are kept, because HDFS may have written to them.
    pub const UNDONE_EXPORTS: &str = "undone-exports";

    /// Returns the subdirectory of `dir` that holds the contents of an earlier import.
    #[must_use]
    pub fn set_aside(dir: &str, number: u32) -> String {
        format!("{dir}/{SET_ASIDE}{number}")
    }

    /// Returns the directory that holds the contents of one of HDFS's storage directories.
    #[must_use]
    pub fn current(root: &str) -> String {
        format!("{root}/current")
    }

    /// Returns the file that holds the fence of one of HDFS's storage directories.
    #[must_use]
    pub fn version(root: &str) -> String {
        format!("{root}/current/VERSION")
    }

    /// Returns the directory in which an export builds the contents of `root`.
    #[must_use]
    pub fn scratch(root: &str) -> String {
        format!("{root}/hadal-export.tmp")
    }

    /// Returns the parent of an absolute path that has no trailing slash.
    #[must_use]
    pub fn parent(path: &str) -> &str {
        match path.rsplit_once('/') {
            Some(("", _)) | None => "/",
            Some((parent, _)) => parent,
        }
    }

    /// Returns the directory to which the undone export `root` is moved.
    #[must_use]
    pub fn undone_exports(root: &str) -> String {
        format!("{}/{UNDONE_EXPORTS}", parent(root))
    }
}

/// How far the import has progressed in one of Hadal's directories.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// Hadal has never served from the directory, and may not yet.
    #[default]
    Importing,
    /// Hadal may start.
    Imported,
    /// `hadal import finalize` has run on this host.
    Finalized,
    /// Hadal may not start on the directory, which still has its contents.
    RolledBack,
    /// Neither Hadal nor an import may use the directory, because HDFS may be using its export.
    /// This also shuts out the releases that know nothing of exports.
    Exported,
}

/// The contents of `import.json`, which admits Hadal's daemons or shuts them out.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Marker {
    /// Decides whether Hadal may start.
    pub stage: Stage,
    /// On a JournalNode: the txid of HDFS's last change, by namespace ID.
    pub last_changes: BTreeMap<u32, u64>,
    /// On a DataNode: the nameservice that took over each block pool, by pool ID.
    pub pools: BTreeMap<String, String>,
    /// Whether the cluster confirmed the rollback. Otherwise, the import may have been finalized
    /// elsewhere, and the directory may hold the only copy of current data.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_abandoned: bool,
    /// The number of the last subdirectory in which contents were completely set aside.
    #[serde(default, skip_serializing_if = "is_default")]
    pub set_aside: u32,
    /// On a DataNode: the namespace IDs of the last import that the volume served and then left.
    #[serde(default, skip_serializing_if = "is_default")]
    pub left: BTreeSet<u64>,
    /// The stage that undoing the export restores. `None` if the directory had no marker.
    #[serde(default, skip_serializing_if = "is_default")]
    pub before_export: Option<Stage>,
    /// Whether the directory has taken over any of HDFS's. Hadal 0.4.0 did not record this.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_originals: bool,
    /// On a DataNode: the number of block files that the import skipped, for lack of checksums.
    #[serde(default, skip_serializing_if = "is_default")]
    pub damaged_replicas: u64,
    /// On a DataNode: the IDs of the node's block pools that no nameservice took over.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ignored_pools: BTreeSet<String>,
    /// On the NameNode that converted the image: the number of files and attributes that it dropped.
    #[serde(default, skip_serializing_if = "is_default")]
    pub dropped: u64,
    /// After a rollback: the newest [`modified_ns`](crate::Original::modified_ns) of HDFS's
    /// directories at that point. Hadal 0.4.0 did not record this.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hdfs_modified_ns: Option<u64>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// How far a directory's export has progressed, in order.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum ExportState {
    /// There is no export, or it was undone.
    #[default]
    Hadal,
    /// This NameNode is fenced, so that the plan stays valid.
    Prepared,
    /// Hadal is fenced, and HDFS's directories may be incomplete.
    Exporting,
    /// HDFS can start.
    Exported,
    /// Hadal's data is being deleted, or is gone.
    Finalized,
}

/// The exported lengths of open replicas, by block pool ID and block ID.
pub type OpenLengths = BTreeMap<String, BTreeMap<i64, u64>>;

/// The contents of `export.json`. It is written before Hadal is fenced and before any target is
/// created, and it stays after an undo.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Record {
    /// Counts only while the marker's stage is [`Stage::Exported`].
    pub state: ExportState,
    /// The export that `targets` belong to.
    pub id: u64,
    /// Empty if HDFS does not need this node.
    pub targets: Vec<Target>,
    /// Whether the targets have ever been complete.
    pub is_written: bool,
    /// On a DataNode: describes the replicas that the target lacks.
    pub omissions: Vec<String>,
    /// On a DataNode: whether the target is known to have no hard links.
    #[serde(default)]
    pub is_independent: bool,
    /// On a DataNode: what finalizing expects of the open replicas. Hadal 0.4.0 did not record this.
    #[serde(default)]
    pub open_lengths: OpenLengths,
    /// The block pools in which converted files depend on Hadal's parity, until HDFS has restored
    /// their replicas.
    #[serde(default)]
    pub converted_pools: Vec<String>,
    /// On a NameNode: its ID, if it has prepared an export.
    pub namenode: Option<String>,
    /// On a NameNode: the epoch of the newest plan that it has seen.
    pub epoch: u64,
    /// On a NameNode: the epoch of the last plan that was undone. Hadal may have run since.
    pub undone_epoch: u64,
}

/// A name directory, a journal or a data directory that an export creates for HDFS.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Target {
    /// An absolute path.
    pub root: String,
    /// The nameservice and the last exported txid. `None` for a data directory.
    pub namespace: Option<(String, u64)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marker_encoding_is_stable() {
        for (stage, name) in [
            (Stage::Importing, "importing"),
            (Stage::Imported, "imported"),
            (Stage::Finalized, "finalized"),
            (Stage::RolledBack, "rolled_back"),
            (Stage::Exported, "exported"),
        ] {
            let text = r#"{"stage":"STAGE","last_changes":{"7":300},"pools":{"BP-1":"lake"}}"#;
            let text = text.replace("STAGE", name);
            let marker: Marker = serde_json::from_str(&text).unwrap();
            assert_eq!(marker.stage, stage);
            assert_eq!(serde_json::to_string(&marker).unwrap(), text);
        }
    }

    #[test]
    fn encodings_of_0_5_0_are_stable() {
        fn check<T: Serialize + for<'a> Deserialize<'a>>(text: &str) {
            let text = String::from_iter(text.split_whitespace());
            let value: T = serde_json::from_str(&text).unwrap();
            assert_eq!(serde_json::to_string(&value).unwrap(), text);
        }
        check::<Marker>(
            r#"{"stage":"exported","last_changes":{},"pools":{},"is_abandoned":true,"set_aside":2,
            "left":[7],"before_export":"imported","has_originals":true,"damaged_replicas":3,
            "ignored_pools":["BP-2"],"dropped":4,"hdfs_modified_ns":5}"#,
        );
        check::<Record>(
            r#"{"state":"exported","id":9,"targets":[{"root":"/a","namespace":null}],
            "is_written":true,"omissions":["x"],"is_independent":true,"open_lengths":{"BP-1":{"7":8}},
            "converted_pools":["BP-1"],"namenode":null,"epoch":0,"undone_epoch":0}"#,
        );
    }

    #[test]
    fn records_of_0_4_0_are_readable() {
        for (state, name) in [
            (ExportState::Hadal, "hadal"),
            (ExportState::Prepared, "prepared"),
            (ExportState::Exporting, "exporting"),
            (ExportState::Exported, "exported"),
            (ExportState::Finalized, "finalized"),
        ] {
            let text = r#"{"state":"STATE","id":9,"is_written":true,"omissions":[],"namenode":"nn1",
                "targets":[{"root":"/nn/exported","namespace":["lake",300]}],
                "epoch":4,"undone_epoch":2}"#;
            let record: Record = serde_json::from_str(&text.replace("STATE", name)).unwrap();
            assert_eq!((record.state, record.epoch), (state, 4));
            assert_eq!(record.targets[0].namespace, Some(("lake".into(), 300)));
        }
    }
}
