//! The options of `fsck`.

use clap::Args;

/// Options for `fsck`.
#[derive(Args, Clone, Debug, Default)]
// As in HDFS, a bare `fsck` is a usage error rather than a scan of the whole namespace.
#[command(
    arg_required_else_help = true,
    override_usage = "hadal fsck <PATH> [OPTIONS]\n       hadal fsck <OPTIONS>"
)]
pub(crate) struct FsckArgs {
    /// Path to check, such as /. Required unless an option is given, in which case it defaults to /
    pub(super) path: Option<String>,
    /// Print every file
    #[arg(long)]
    pub(super) files: bool,
    /// Print every block of each file
    #[arg(long)]
    pub(super) blocks: bool,
    /// Print the locations of each block's replicas
    #[arg(long)]
    pub(super) locations: bool,
    /// Print the rack of each replica
    #[arg(long)]
    pub(super) racks: bool,
    /// Summarize how well the blocks satisfy their storage policies
    #[arg(long)]
    pub(super) storagepolicies: bool,
    /// List only the files that have missing blocks
    #[arg(long = "list-corruptfileblocks")]
    pub(super) list_corruptfileblocks: bool,
    /// Also check files that are open for writing
    #[arg(long)]
    pub(super) openforwrite: bool,
    /// Also check the files in snapshots
    #[arg(long = "includeSnapshots")]
    pub(super) include_snapshots: bool,
    /// Copy the readable parts of corrupt files to /lost+found
    #[arg(long = "move")]
    pub(super) move_corrupt: bool,
    /// Delete corrupt files. If -move is also given, their readable parts are copied first
    #[arg(long)]
    pub(super) delete: bool,
    /// Look up each block ID, and print which file the block belongs to and where its replicas are
    /// stored
    #[arg(long = "blockId", value_name = "BLK_ID", num_args = 1..)]
    pub(super) block_ids: Vec<String>,
    /// Has no effect, because the NameNode spreads replicas across racks automatically
    #[arg(long, hide = true)]
    pub(super) replicate: bool,
    /// Has no effect, because progress is always shown
    #[arg(long, hide = true)]
    pub(super) showprogress: bool,
    #[command(flatten)]
    pub(super) missing: Missing,
}

/// HDFS options that Hadal does not support.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct Missing {
    #[arg(long, hide = true)]
    pub(super) maintenance: bool,
    #[arg(long = "replicaDetails", hide = true)]
    pub(super) replica_details: bool,
    #[arg(long, hide = true)]
    pub(super) upgradedomains: bool,
}
