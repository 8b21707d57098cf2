//! The options of `fsck`.

use clap::Args;

/// Options of `fsck`.
#[derive(Args, Clone, Debug, Default)]
#[command(arg_required_else_help = true)]
pub(crate) struct FsckArgs {
    /// Where to start [default: /]
    pub(super) path: Option<String>,
    /// Print every file
    #[arg(long)]
    pub(super) files: bool,
    /// Print every block of the files
    #[arg(long)]
    pub(super) blocks: bool,
    /// Print where the blocks' replicas are
    #[arg(long)]
    pub(super) locations: bool,
    /// Print the racks of the replicas
    #[arg(long)]
    pub(super) racks: bool,
    /// Only list files with missing blocks
    #[arg(long = "list-corruptfileblocks")]
    pub(super) list_corruptfileblocks: bool,
    /// Look at files open for write too
    #[arg(long)]
    pub(super) openforwrite: bool,
    /// Copy what is left of corrupted files to /lost+found
    #[arg(long = "move")]
    pub(super) move_corrupt: bool,
    /// Delete corrupted files; with -move once what is left of them is copied
    #[arg(long)]
    pub(super) delete: bool,
    /// Print which file each of these blocks belongs to, and where its replicas are
    #[arg(long = "blockId", value_name = "BLK_ID", num_args = 1..)]
    pub(super) block_ids: Vec<String>,
    /// Has no effect: the NameNode spreads replicas over racks without being asked
    #[arg(long, hide = true)]
    pub(super) replicate: bool,
    /// Has no effect: progress is always shown
    #[arg(long, hide = true)]
    pub(super) showprogress: bool,
    #[command(flatten)]
    pub(super) missing: Missing,
}

/// What HDFS has besides.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct Missing {
    #[arg(long = "includeSnapshots", hide = true)]
    pub(super) include_snapshots: bool,
    #[arg(long, hide = true)]
    pub(super) maintenance: bool,
    #[arg(long = "replicaDetails", hide = true)]
    pub(super) replica_details: bool,
    #[arg(long, hide = true)]
    pub(super) storagepolicies: bool,
    #[arg(long, hide = true)]
    pub(super) upgradedomains: bool,
}
