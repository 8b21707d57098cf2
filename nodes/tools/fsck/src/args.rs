//! The options of `fsck`.

use clap::Args;

/// Options for `fsck`.
#[derive(Args, Clone, Debug, Default)]
// As in HDFS, a bare `fsck` is a usage error rather than a scan of the whole namespace.
#[command(
    arg_required_else_help = true,
    override_usage = "hadal fsck <PATH> [OPTIONS]\n       hadal fsck <OPTIONS>"
)]
pub struct FsckArgs {
    /// Path to check, such as /. Required unless an option is given, in which case it defaults to /
    pub path: Option<String>,
    /// Print every file
    #[arg(long)]
    pub files: bool,
    /// Print every block of each file
    #[arg(long)]
    pub blocks: bool,
    /// Print the locations of each block's replicas
    #[arg(long)]
    pub locations: bool,
    /// Print the rack of each replica
    #[arg(long)]
    pub racks: bool,
    /// Summarize how well the blocks satisfy their storage policies
    #[arg(long)]
    pub storagepolicies: bool,
    /// List only the files that have missing blocks
    #[arg(long = "list-corruptfileblocks")]
    pub list_corruptfileblocks: bool,
    /// Also check files that are open for writing
    #[arg(long)]
    pub openforwrite: bool,
    /// Also check the files in snapshots
    #[arg(long = "includeSnapshots")]
    pub include_snapshots: bool,
    /// Copy the readable parts of corrupt files to /lost+found
    #[arg(long = "move")]
    pub move_corrupt: bool,
    /// Delete corrupt files. If -move is also given, their readable parts are copied first
    #[arg(long)]
    pub delete: bool,
    /// Look up each block ID, and print which file the block belongs to and where its replicas are
    /// stored
    #[arg(long = "blockId", value_name = "BLK_ID", num_args = 1..)]
    pub block_ids: Vec<String>,
    /// Has no effect, because the NameNode spreads replicas across racks automatically
    #[arg(long, hide = true)]
    pub replicate: bool,
    /// Has no effect, because progress is always shown
    #[arg(long, hide = true)]
    pub showprogress: bool,
    /// Print the state of each replica
    #[arg(long = "replicaDetails")]
    pub replica_details: bool,
    /// With -replicaDetails or -blockId, identify the replicas on DataNodes in maintenance
    #[arg(long)]
    pub maintenance: bool,
    /// Print each replica's upgrade domain, which is always undefined
    #[arg(long, hide = true)]
    pub upgradedomains: bool,
}

impl FsckArgs {
    pub(crate) fn shows_replicas(&self) -> bool {
        self.locations || self.racks || self.replica_details || self.upgradedomains
    }
}
