//! Takes a node over from HDFS.

pub mod accounting;
mod advice;
mod datanode;
mod namenode;

pub use datanode::PoolChoice;
pub use hadal_hdfs_blocks::index::Summary;
pub use namenode::{NamenodePlan, convert_image};

use crate::error::{Error, Result};
use crate::{Host, Node, Role, files};
use datanode::DatanodePlan;
use hadal_custody::{Action, Command, Import, Job, Lock, Plan, Verdict};
use hadal_hdfs_blocks::index;
use hadal_types::{BlockPoolId, ClusterId, NamespaceInfo};
use std::collections::BTreeSet;
use std::path::Path;
use store_hdfs::storage::{StorageDir, check_no_upgrade};

/// How to import a node.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// What the running cluster says, if it was asked.
    pub cluster: Verdict,
    /// Whether a NameNode gets its namespace from another one.
    pub is_standby: bool,
    /// Whether to leave out the files that cannot be imported.
    pub drop_unsupported: bool,
    /// For a rehearsal. See [`hadal_hdfs_image::import::Options::truncated`].
    pub truncated: BTreeSet<i64>,
    /// For a DataNode.
    pub pools: PoolChoice,
}

/// The import of one node, which has passed its checks.
pub struct Takeover<'a> {
    node: &'a Node,
    import: Import,
    /// The steps as of the checks.
    pub plan: Plan,
    /// What is taken over.
    pub work: Work,
}

/// The part of an import that depends on the node's role.
pub enum Work {
    /// The node is already imported, or has resumed the running import.
    None,
    /// No edits are converted. The step only records where HDFS's changes end, so that the NameNode's
    /// step can prove that its image has them all.
    Journal,
    /// A NameNode that only fences HDFS.
    Standby,
    /// A NameNode that converts HDFS's image.
    Namespace(Box<NamenodePlan>),
    /// A DataNode.
    Volumes(DatanodePlan),
}

/// Returns the directories that a plan fills.
fn populated(plan: &Plan) -> &[String] {
    let dirs = plan.steps.iter().find_map(|step| match &step.action {
        Action::Run(Job::Populate(dirs)) => Some(&dirs[..]),
        _ => None,
    });
    dirs.unwrap_or_default()
}

impl Node {
    /// Returns whether the import is complete, in which case running it again changes nothing.
    pub fn is_imported(&self) -> Result<bool> {
        let state = Host::from_iter([self]).import_state()?;
        Ok(state.nodes[0].dirs.iter().all(|it| it.is_imported()))
    }

    /// Checks the node's import, and converts a NameNode's image in memory. This changes nothing.
    pub fn plan_import(&self, options: Options) -> Result<Takeover<'_>> {
        let mut import = Import {
            cluster: options.cluster,
            converts: self.role == Role::NameNode && !options.is_standby,
            ..Import::default()
        };
        let host = Host::from_iter([self]);
        let plan = host.plan(&Command::Import(import.clone()))?;
        if plan.imports {
            self.check_no_rehearsal()?;
            for lock in &plan.locks {
                if let Lock::Hdfs(root) = lock {
                    check_no_upgrade(Path::new(root))?;
                }
            }
        }
        let work = match self.role {
            _ if !plan.imports => Work::None,
            Role::JournalNode => Work::Journal,
            Role::NameNode if options.is_standby => Work::Standby,
            Role::NameNode => {
                let namespace = self.plan_namenode(options.drop_unsupported, options.truncated)?;
                import.dropped = namespace.report.dropped.len() as u64;
                Work::Namespace(Box::new(namespace))
            }
            Role::DataNode => {
                let volumes = self.plan_datanode(&options.pools, populated(&plan))?;
                import.pools.clone_from(&volumes.pools);
                import.ignored_pools = self.pools()?;
                import
                    .ignored_pools
                    .retain(|it| !volumes.pools.contains_key(it));
                Work::Volumes(volumes)
            }
        };
        // Plan again, so that a dry run shows what the work leaves out.
        let plan = host.plan(&Command::Import(import.clone()))?;
        Ok(Takeover {
            node: self,
            import,
            plan,
            work,
        })
    }
}

impl Takeover<'_> {
    /// Fences HDFS, fills Hadal's directories and lets Hadal in. Returns what a DataNode has adopted.
    ///
    /// `convert` gets a NameNode's jobs, which need the JournalNodes.
    pub fn run<E: From<Error>>(
        &mut self,
        mut convert: impl FnMut(&Job, &NamenodePlan) -> Result<(), E>,
    ) -> Result<Vec<Summary>, E> {
        let (node, mut host) = (self.node, Host::from_iter([self.node]));
        host.lock(&self.plan)?;
        // Only now that HDFS is locked out can its files be trusted to stay as they are.
        let mut scan = None;
        match &self.work {
            Work::None | Work::Standby => {}
            Work::Journal => {
                for journal in node.journals()? {
                    // A gap only means that this JournalNode was down. The others have those edits.
                    let edits = journal.edits_after(0).map_err(Error::from)?;
                    let last = edits.last_change.unwrap_or(0);
                    self.import.last_changes.insert(journal.namespace_id, last);
                }
            }
            Work::Namespace(plan) => node.check_edits(&node.name_dirs()?, plan.view.txid().0)?,
            Work::Volumes(plan) => scan = Some(index::scan(&plan.volumes).map_err(Error::from)?),
        }
        let summaries = scan.as_ref().map(|it| it.summaries()).unwrap_or_default();
        for Summary {
            hdfs_dir, skipped, ..
        } in &summaries
        {
            // The other skipped files hold no data that an indexed replica lacks.
            let count = skipped
                .iter()
                .filter(|it| it.reason == index::Reason::NoMeta)
                .count();
            *self
                .import
                .damaged_replicas
                .entry(files::text(hdfs_dir)?)
                .or_default() += count as u64;
        }
        let command = Command::Import(self.import.clone());
        let plan = host.plan(&command)?;
        if (plan.imports, populated(&plan)) != (self.plan.imports, populated(&self.plan)) {
            return Err(Error::Changed.into());
        }
        let approved = plan.approve(&[]).map_err(Error::from)?;
        host.perform(&command, approved, |job| match (&self.work, &scan) {
            (Work::Namespace(plan), _) => convert(job, plan),
            (Work::Volumes(plan), Some(scan)) => Ok(plan.write(scan)?),
            _ => unreachable!("a {:?} has no job {job:?}", node.role),
        })?;
        self.plan = plan;
        Ok(summaries)
    }

    /// Returns the number of HDFS's journals that a JournalNode has fenced.
    #[must_use]
    pub fn journals(&self) -> usize {
        self.import.last_changes.len()
    }
}

fn namespace_info(dir: &StorageDir, pool: &str, namespace_id: u64, ctime: u64) -> NamespaceInfo {
    NamespaceInfo {
        namespace_id,
        cluster_id: ClusterId(dir.cluster_id.clone()),
        block_pool_id: BlockPoolId(pool.into()),
        created_ms: ctime,
    }
}
