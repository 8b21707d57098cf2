//! Clients of both protocols, whose calls must neither fail nor take long.

use super::super::model::content;
use super::super::nodes::BLOCK_BYTES;
use super::super::output::{Outcome, Output};
use super::super::workload::node_name;
use super::Testbed;
use crate::daemons::{self, Dfs, namenode_address};
use crate::hadoop::{self, Contacts};
use crate::node::NodeId;
use crate::report::Invariant;
use crate::rng::Rng;
use crate::world::Handle;
use hadal_client_core::{AppendOptions, CreateOptions, SyncOptions};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

pub(super) const WAIT_LIMIT: Duration = Duration::from_secs(15);
/// The limit for each silent DataNode that Hadoop's client itself talks to.
const SILENT_NODE_LIMIT: Duration = Duration::from_secs(30);
/// What is added if the rest of its pipeline may be silent too. The DataNodes begin to find that out
/// only after the client has given up on the first node.
const DOWNSTREAM_LIMIT: Duration = Duration::from_secs(10);
const WATCH_INTERVAL_MS: u64 = 200;

pub(super) fn path_of(id: usize) -> String {
    format!("/files/{id}")
}

/// Starts a client with the default settings.
pub(super) fn native(world: &Handle, node: NodeId) -> Dfs {
    daemons::connect(&world.env_of(node), daemons::client_options(0..2))
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Job {
    /// Keeps one file open, like a write-ahead log.
    Log,
    Create,
    Append,
    Read,
}

struct Call {
    description: String,
    started: Duration,
    /// The first node of the pipeline that Hadoop's client had open at the start.
    first_node: Option<String>,
}

struct Application {
    bed: Rc<Testbed>,
    node: NodeId,
    job: Job,
    is_java: bool,
    contacts: Contacts,
    call: RefCell<Option<Call>>,
}

impl Application {
    /// Ends the previous call, and starts timing the next.
    fn begin(&self, name: &str, id: usize, pipeline: &[String]) {
        self.contacts.take();
        self.call.replace(Some(Call {
            description: format!("{name} of {} {pipeline:?}", path_of(id)),
            started: self.bed.world.now(),
            first_node: pipeline.first().filter(|_| self.is_java).cloned(),
        }));
    }

    async fn rest(&self, rng: &mut Rng) {
        self.call.take();
        self.bed.sleep_ms(rng.range(200, 2_500)).await;
    }

    fn violate(&self, problem: &str) {
        let call = self.call.borrow();
        let Call {
            description,
            started,
            ..
        } = call.as_ref().expect("a call is running");
        let name = self.bed.world.name(self.node);
        self.bed.violate(&format!(
            "{name}'s {description} from {started:.3?} {problem}"
        ));
    }

    async fn watch(self: Rc<Self>) {
        let bed = &self.bed;
        while bed.clients.borrow().contains(&self.node) {
            if let Some(call) = &*self.call.borrow() {
                let mut contacts =
                    BTreeSet::from_iter(self.contacts.borrow().iter().map(node_name));
                contacts.extend(call.first_node.clone());
                let is_contact = |node: &&NodeId| contacts.contains(&bed.world.name(**node));
                let silent = bed.silenced.borrow().iter().filter(is_contact).count();
                let is_downstream =
                    |it: &NodeId| bed.cluster.datanodes.contains(it) && !is_contact(&it);
                let mut limit = SILENT_NODE_LIMIT * silent as u32;
                if silent > 0 && bed.silenced.borrow().iter().any(is_downstream) {
                    limit += DOWNSTREAM_LIMIT;
                }
                let limit = limit.max(WAIT_LIMIT) + bed.pause.get();
                if bed.world.now() - call.started > limit {
                    self.violate(&format!(
                        "takes longer than {limit:?}; TCP peers: {contacts:?}"
                    ));
                }
            }
            bed.sleep_ms(WATCH_INTERVAL_MS).await;
        }
    }

    async fn run(self: Rc<Self>, mut java: hadoop::Client, mut rng: Rng) {
        let dfs = native(&self.bed.world, self.node);
        while !self.bed.must_stop.get() {
            let outcome = match self.job {
                Job::Read => self.read(&dfs, &mut java, &mut rng).await,
                _ => self.write(&dfs, &mut java, &mut rng).await,
            };
            if let Err(error) = outcome {
                return self.violate(&format!("failed: {error}"));
            }
            self.rest(&mut rng).await;
        }
        self.bed.clients.borrow_mut().retain(|it| *it != self.node);
    }

    async fn read(&self, dfs: &Dfs, java: &mut hadoop::Client, rng: &mut Rng) -> Outcome {
        let bed = &self.bed;
        // Only our client can read open files.
        let id = match self.is_java {
            true => rng.pick(&bed.finished.borrow()).copied(),
            false => Some(rng.index(bed.lengths.borrow().len().max(1))),
        };
        let length = id.and_then(|id| bed.lengths.borrow().get(id).copied());
        let (Some(id), Some(length @ 1..)) = (id, length) else {
            return Ok(());
        };
        self.begin("read", id, &[]);
        if !self.is_java {
            return bed.read(dfs, id).await;
        }
        bed.check_bytes(id, length, &java.read(&path_of(id), 0..length).await?);
        Ok(())
    }

    /// Writes one file. Unless the job is to create files, that takes the whole run.
    async fn write(&self, dfs: &Dfs, java: &mut hadoop::Client, rng: &mut Rng) -> Outcome {
        let (bed, id) = (&self.bed, self.bed.add_file());
        let path = path_of(id);
        let continues_as = |job| self.job == job && !bed.must_stop.get();
        loop {
            let is_new = bed.lengths.borrow()[id] == 0;
            self.begin(if is_new { "create" } else { "append" }, id, &[]);
            let mut output = if self.is_java {
                let writer = match is_new {
                    true => java.create(&path, 3, BLOCK_BYTES).await?,
                    false => java.append(&path, 3, BLOCK_BYTES).await?,
                };
                Output::Java(Box::new(writer.replacing_nodes()))
            } else {
                Output::Native(Box::new(match is_new {
                    true => dfs.create(&path, &CreateOptions::default()).await?,
                    false => dfs.append(&path, &AppendOptions::default()).await?,
                }))
            };
            loop {
                self.flush_record(&mut output, id, rng).await?;
                if !continues_as(Job::Log) {
                    break;
                }
                self.rest(rng).await;
            }
            self.begin("close", id, &output.pipeline());
            output.close().await?;
            if !continues_as(Job::Append) {
                bed.finished.borrow_mut().push(id);
                return Ok(());
            }
            self.rest(rng).await;
        }
    }

    async fn flush_record(&self, output: &mut Output<'_>, id: usize, rng: &mut Rng) -> Outcome {
        let (offset, length) = (self.bed.lengths.borrow()[id], rng.range(1, 4_000));
        self.begin("flush", id, &output.pipeline());
        output.write(&content(id as u64, offset, length)).await?;
        output
            .flush(rng.chance(1, 2).then(SyncOptions::default))
            .await?;
        self.bed.lengths.borrow_mut()[id] += length;
        self.bed.world.count("operations acknowledged", 1);
        if self.job == Job::Log {
            self.bed.log_pipeline.replace(output.pipeline());
        }
        if let [node] = &output.pipeline()[..] {
            self.violate(&format!("reached only {node}"));
        }
        Ok(())
    }
}

impl Testbed {
    pub(super) fn java(&self, node: NodeId) -> hadoop::Client {
        let namenodes = vec![namenode_address(0), namenode_address(1)];
        hadoop::Client::new(&self.world.env_of(node), "java", namenodes)
            .with_settings(self.java_settings)
    }

    pub(super) fn add_file(&self) -> usize {
        let mut lengths = self.lengths.borrow_mut();
        lengths.push(0);
        lengths.len() - 1
    }

    /// Starts a client for each protocol and job.
    pub(super) async fn start_clients(self: &Rc<Self>, rng: &mut Rng) -> Outcome {
        self.dfs.mkdirs("/files", 0o777, true).await?;
        for (is_java, protocol) in [(false, "native"), (true, "java")] {
            for job in [Job::Log, Job::Create, Job::Append, Job::Read] {
                let node = self
                    .world
                    .add_client(&format!("{protocol}-{job:?}").to_lowercase());
                self.clients.borrow_mut().push(node);
                let java = self.java(node);
                let client = Rc::new(Application {
                    bed: Rc::clone(self),
                    node,
                    job,
                    is_java,
                    contacts: Rc::clone(&java.contacts),
                    call: RefCell::default(),
                });
                self.world.spawn("watch", Rc::clone(&client).watch());
                self.world
                    .spawn_on(node, "workload", client.run(java, rng.fork()));
            }
        }
        Ok(())
    }

    pub(super) async fn read(&self, dfs: &Dfs, id: usize) -> Outcome {
        let length = self.lengths.borrow()[id];
        let bytes = dfs.open(&path_of(id)).await?.read_to_end().await?;
        self.check_bytes(id, length, &bytes);
        Ok(())
    }

    fn check_bytes(&self, id: usize, acknowledged: u64, bytes: &[u8]) {
        let (path, length) = (path_of(id), bytes.len() as u64);
        self.world.count("files read back", 1);
        if length < acknowledged {
            let detail = format!("{path} has only {length} of {acknowledged} acknowledged bytes");
            self.world.violate(Invariant::P4, detail);
        } else if bytes != content(id as u64, 0, length) {
            self.world
                .violate(Invariant::P5, format!("{path} has wrong bytes"));
        }
    }
}
