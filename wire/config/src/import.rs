//! The `[import]` section.

use crate::declare::{Form, SectionText, SettingText, section};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

section! {
    /// The directories of an HDFS cluster that `hadal import` takes over. `hadal import check`
    /// writes this section, and a node does not start until its directories here are fenced.
    pub struct Import {
        /// The directories that hold HDFS's fsimages (`dfs.namenode.name.dir`).
        pub namenode_dirs: Vec<PathBuf> = Vec::new(),
        /// Any other directories in which HDFS's NameNodes keep edits (`dfs.namenode.edits.dir`,
        /// and `dfs.namenode.shared.edits.dir` if it is a directory).
        pub namenode_edits_dirs: Vec<PathBuf> = Vec::new(),
        /// The directory that holds HDFS's journals, one per subdirectory
        /// (`dfs.journalnode.edits.dir`). Empty if HDFS has no JournalNodes.
        pub journalnode_dir: PathBuf = PathBuf::new(),
        /// HDFS's data directories, without storage types and in the same order as `datanode.dirs`
        /// (`dfs.datanode.data.dir`).
        pub datanode_dirs: Vec<PathBuf> = Vec::new(),
        /// Hadoop's configuration directory on this host, which each import step checks for
        /// directories and access restrictions that would be left out. If this is empty, the steps
        /// use `HADOOP_CONF_DIR`, or warn that they cannot check.
        pub hadoop_conf_dir: PathBuf = PathBuf::new(),
        /// The file from `hadal import survey`, which takes the place of `hadoop_conf_dir` for the
        /// daemons that it describes. The import records its nodes and disks, and cannot be
        /// finalized while any of them is unaccounted for.
        pub survey: PathBuf = PathBuf::new(),
        /// The Hadoop properties whose access restrictions you accept losing. Any other restriction
        /// that Hadal cannot enforce stops the import.
        pub dropped_restrictions: Vec<String> = Vec::new(),
    }
}
