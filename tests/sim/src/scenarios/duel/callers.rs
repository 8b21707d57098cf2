//! Clients that each talk to a single NameNode and never fail over.

use super::{Scene, WRITERS};
use crate::env::SimEnv;
use crate::report::Invariant;
use crate::rng::Rng;
use crate::scenarios::cluster::nodes::{namenode_address, namenode_name};
use futures_util::future::{Either, select};
use hadal_env::{Clock, Expect, Net, Random, Runtime};
use hadal_proto::client::{ClientCall, ClientProtocol, Reply, Request, Response};
use hadal_quic::CallClient;
use hadal_types::{CallId, ClientId, Role, TxId};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::Rc;

/// The call timeout. A caller abandons the connection when a call times out.
const CALL_TIMEOUT_MS: u64 = 2_000;
/// The maximum delay between connection attempts.
const REDIAL_MS: u64 = 20;
/// The maximum delay between a caller's mutations.
const WRITE_PAUSE_MS: u64 = 80;
/// The maximum delay between a caller's reads.
const READ_PAUSE_MS: u64 = 12;
/// The number of entries per listing page.
const PAGE_SIZE: u32 = 1000;

/// A caller that either only writes or only reads.
pub(super) struct Caller {
    scene: Scene,
    env: SimEnv,
    namenode: usize,
    number: usize,
    rng: Rng,
    client: ClientId,
    calls: u64,
}

impl Caller {
    /// Creates a caller for one NameNode. The caller writes if `number` is less than `WRITERS`, and
    /// reads otherwise.
    pub(super) fn new(
        scene: &Scene,
        env: SimEnv,
        namenode: usize,
        number: usize,
        rng: Rng,
    ) -> Self {
        let client = ClientId(u128::from(env.random_u64()));
        Self {
            scene: scene.clone(),
            env,
            namenode,
            number,
            rng,
            client,
            calls: 0,
        }
    }

    async fn pause(&mut self, high_ms: u64) {
        let wait = self.rng.range(1, high_ms);
        self.env.sleep_until(self.env.now().after_ms(wait)).await;
    }

    /// Makes calls forever, reconnecting as needed.
    pub(super) async fn run(mut self) {
        loop {
            self.run_connection().await;
            self.pause(REDIAL_MS).await;
        }
    }

    /// Makes calls on one connection until the NameNode stops responding.
    async fn run_connection(&mut self) {
        let env = self.env.clone();
        let expect = Expect::node(Role::Namenode, namenode_name(self.namenode));
        let address = namenode_address(self.namenode);
        let Ok(conn) = env.net().connect(address, &expect).await else {
            return;
        };
        let Ok((client, driver)) = CallClient::<ClientProtocol>::open(&conn).await else {
            return;
        };
        let work = async {
            if self.number < WRITERS {
                self.write(&client).await;
            } else {
                self.read(&client).await;
            }
        };
        select(pin!(work), pin!(driver)).await;
    }

    /// Makes a call. Returns `None` if there was no response, in which case the connection must be
    /// dropped.
    async fn call(
        &mut self,
        client: &CallClient<ClientProtocol>,
        request: Request,
    ) -> Option<Result<Reply, ()>> {
        self.calls += 1;
        let call = ClientCall {
            client: self.client,
            call: CallId(self.calls),
            seen: TxId(0),
            from_standby: false,
            proxied: None,
            request,
            trace: None,
            context: None,
            supports_encryption: true,
        };
        let timeout = self
            .env
            .sleep_until(self.env.now().after_ms(CALL_TIMEOUT_MS));
        match select(pin!(client.call(&call)), pin!(timeout)).await {
            Either::Left((Ok(reply), _)) => Some(Ok(reply)),
            Either::Left((Err(error), _)) => error.fault().map(|_| Err(())),
            Either::Right(_) => None,
        }
    }

    async fn write(&mut self, client: &CallClient<ClientProtocol>) {
        loop {
            self.pause(WRITE_PAUSE_MS).await;
            if self.scene.writers[self.namenode].get() <= self.number {
                continue;
            }
            let name = format!("n{}c{}d{}", self.namenode + 1, self.number, self.calls);
            let before = self.scene.frontier.get();
            let request = Request::Mkdirs {
                path: format!("/{name}"),
                permission: 0o755,
                create_parent: false,
                unmasked: None,
            };
            match self.call(client, request).await {
                Some(Ok(reply)) => {
                    let handle = &self.scene.handle;
                    handle.count("directories created", 1);
                    handle.trace_note("made at txid", reply.txid.0);
                    if reply.txid.0 <= before {
                        let detail = format!(
                            "{name} was created at txid {}, but txid {before} had already been acknowledged",
                            reply.txid
                        );
                        handle.violate(Invariant::P1, detail);
                    }
                    self.scene.created_dirs.borrow_mut().insert(name);
                    let frontier = &self.scene.frontier;
                    frontier.set(frontier.get().max(reply.txid.0));
                    self.scene.acknowledged_by.set(self.namenode);
                }
                Some(Err(())) => {}
                None => return,
            }
        }
    }

    /// Reads repeatedly, and checks that each response reflects everything acknowledged before the
    /// read began. Skips the reads if the NameNode is configured without peers, because it then has
    /// no lease and cannot guarantee this.
    async fn read(&mut self, client: &CallClient<ClientProtocol>) {
        loop {
            self.pause(READ_PAUSE_MS).await;
            if self.scene.namenodes.len() == super::CLAIMANTS {
                continue;
            }
            let before = self.scene.frontier.get();
            let request = Request::GetFileInfo { path: "/".into() };
            match self.call(client, request).await {
                Some(Ok(reply)) => {
                    let handle = &self.scene.handle;
                    handle.count("reads checked for staleness", 1);
                    if reply.txid.0 < before {
                        let detail = format!(
                            "{} served a read at txid {}, but txid {before} was acknowledged by {} before the read began",
                            namenode_name(self.namenode),
                            reply.txid,
                            namenode_name(self.scene.acknowledged_by.get())
                        );
                        handle.violate(Invariant::P1, detail);
                    }
                }
                Some(Err(())) => {}
                None => return,
            }
        }
    }

    /// Lists one page of the root directory, starting after the name `after`. Returns `None` unless
    /// the NameNode is active.
    async fn page(&mut self, after: &str) -> Option<Vec<String>> {
        let env = self.env.clone();
        let expect = Expect::node(Role::Namenode, namenode_name(self.namenode));
        let address = namenode_address(self.namenode);
        let conn = env.net().connect(address, &expect).await.ok()?;
        let (client, driver) = CallClient::<ClientProtocol>::open(&conn).await.ok()?;
        let request = Request::GetListing {
            path: "/".into(),
            start_after: after.to_owned(),
            limit: PAGE_SIZE,
            locations: false,
        };
        let pending_call = self.call(&client, request);
        let Either::Left((Some(Ok(reply)), _)) = select(pin!(pending_call), pin!(driver)).await
        else {
            return None;
        };
        match reply.response {
            Response::Listing { listing } => {
                let entries = listing?.unpack().entries;
                Some(entries.into_iter().map(|entry| entry.name).collect())
            }
            _ => None,
        }
    }
}

/// Lists the root directory on whichever NameNode is active.
pub(super) async fn list(scene: Scene, env: SimEnv, listed: Rc<RefCell<Option<BTreeSet<String>>>>) {
    let mut names: BTreeSet<String> = BTreeSet::new();
    let rng = crate::rng::Stream::Workload.rng(0, 1);
    let mut caller = Caller::new(&scene, env, 0, WRITERS, rng);
    loop {
        let after = names.last().cloned().unwrap_or_default();
        match caller.page(&after).await {
            Some(page) if page.is_empty() => break,
            Some(page) => names.extend(page),
            None => {
                caller.namenode = (caller.namenode + 1) % scene.namenodes.len();
                caller.pause(REDIAL_MS).await;
            }
        }
    }
    *listed.borrow_mut() = Some(names);
}
