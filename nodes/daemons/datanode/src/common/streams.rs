//! Charges streams and their memory to users, on all shards. [`StreamBudget`] makes the decisions.

use super::activity::ShardActivity;
use super::usage::{Meter, Usage};
use crate::config::DatanodeConfig;
use async_channel::Sender;
use hadal_blockpool::stream_budget::{Admission, Charge, Rank, StreamBudget, User};
use hadal_proto::client::BlockToken;
use hadal_proto::sharing::Shortage;
use hadal_types::{Planted, Principal, Role};
use parking_lot::{Mutex, MutexGuard};
use std::net::IpAddr;
use std::sync::Arc;

/// The user who is charged for copies, rebuilds and checks.
const INTERNAL_USER: &str = "(cluster)";
/// The user who is charged downstream for appends that keep the stamp, whose tokens name nobody.
const APPEND_USER: &str = "(appends)";

type Budget = StreamBudget<Sender<Lease>>;

/// The client that a stream works for.
pub(crate) struct Owner {
    pub(crate) user: User,
    /// The client's address, or `None` if the stream comes through another node.
    pub(crate) host: Option<IpAddr>,
}

impl Owner {
    pub(crate) fn internal() -> Self {
        Self {
            user: INTERNAL_USER.into(),
            host: None,
        }
    }

    /// Identifies a caller that has passed the access checks. Without block tokens, Hadoop's clients
    /// are known only by their host, and a gateway's clients only by the gateway.
    pub(crate) fn of(caller: &Principal, host: Option<IpAddr>, token: &BlockToken) -> Self {
        let user = match (caller.role, hadal_token::user_of(token), host) {
            _ if Planted::PoolAllUsers.is_on() => return Self::internal(),
            (Role::Client | Role::Admin, ..) => caller.name.as_str().into(),
            (_, Some(""), _) => APPEND_USER.into(),
            (_, Some(user), _) => user.into(),
            (_, None, Some(host)) => host.to_string().into(),
            (_, None, None) => caller.name.as_str().into(),
        };
        Self { user, host }
    }
}

/// The budget of the whole DataNode. Clones share it.
#[derive(Clone)]
pub(crate) struct Streams(Arc<Mutex<Budget>>);

impl Streams {
    pub(crate) fn new(config: &DatanodeConfig) -> Self {
        let (memory, buffers) = (config.stream_memory_bytes, config.buffer_memory_bytes);
        let budget = Budget::new(
            config.streams_max,
            memory as u64,
            config.window_memory_bytes as u64,
            buffers as u64,
        );
        Self(Arc::new(Mutex::new(budget)))
    }

    pub(crate) fn budget(&self) -> MutexGuard<'_, Budget> {
        self.0.lock()
    }

    pub(crate) fn count(&self) -> u32 {
        self.budget().streams()
    }

    pub(crate) fn admit_connection(&self, user: User) -> Result<Lease, Shortage> {
        let charge = self.budget().admit_connection(&user)?;
        Ok(self.lease(user, charge))
    }

    pub(crate) fn admit(
        &self,
        owner: &Owner,
        usage: &Usage,
        admission: Admission,
    ) -> Result<Stream, Shortage> {
        let charge = self.budget().admit_stream(&owner.user, admission)?;
        Ok(Stream {
            slot: self.lease(owner.user.clone(), charge),
            meter: usage.open(&owner.user, owner.host),
            is_client: &*owner.user != INTERNAL_USER,
        })
    }

    fn lease(&self, user: User, charge: Charge) -> Lease {
        Lease {
            streams: self.clone(),
            user,
            charge,
        }
    }

    /// Changes the budget, and wakes the streams that get their memory as a result.
    fn update(&self, change: impl FnOnce(&mut Budget)) {
        let mut budget = self.budget();
        change(&mut budget);
        while let Some((waiter, user, charge)) = budget.poll_granted() {
            if waiter.is_closed() {
                budget.release(&user, charge);
                continue;
            }
            // If the stream has just ended, its lease is dropped here, which takes the lock.
            drop(budget);
            drop(waiter.try_send(self.lease(user, charge)));
            drop(waiter);
            budget = self.budget();
        }
    }
}

/// Keeps memory charged to a user until it is dropped, on any thread.
pub struct Lease {
    streams: Streams,
    user: User,
    charge: Charge,
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.streams
            .update(|it| it.release(&self.user, self.charge));
    }
}

/// An admitted block stream. See [`StreamBudget`] for the kinds of memory that it can ask for.
pub(crate) struct Stream {
    slot: Lease,
    meter: Arc<Meter>,
    is_client: bool,
}

impl Stream {
    pub(crate) fn user(&self) -> &User {
        &self.slot.user
    }

    /// Counts block data that was sent to a reader.
    pub(crate) fn count_read(&self, activity: &ShardActivity, bytes: u64) {
        self.meter.add_read(bytes);
        activity.update(|it| {
            it.bytes_read += bytes;
            it.client_bytes_read += bytes * u64::from(self.is_client);
        });
    }

    /// Counts block data that was stored.
    pub(crate) fn count_written(&self, activity: &ShardActivity, bytes: u64) {
        self.meter.add_written(bytes);
        activity.update(|it| {
            it.bytes_written += bytes;
            it.client_bytes_written += bytes * u64::from(self.is_client);
        });
    }

    pub(crate) fn is_internal(&self) -> bool {
        &**self.user() == INTERNAL_USER
    }

    pub(crate) fn is_contended(&self) -> bool {
        self.slot.streams.budget().is_contended()
    }

    pub(crate) fn admit_window(
        &self,
        bytes: usize,
        admission: Admission,
        spare: usize,
    ) -> Result<Lease, Shortage> {
        let Lease { streams, user, .. } = &self.slot;
        let charge = streams
            .budget()
            .admit_window(user, bytes as u64, admission, spare as u64)?;
        Ok(streams.lease(user.clone(), charge))
    }

    pub(crate) fn try_window(&self, bytes: usize) -> Option<Lease> {
        let Lease { streams, user, .. } = &self.slot;
        let charge = streams.budget().try_window(user, bytes as u64)?;
        Some(streams.lease(user.clone(), charge))
    }

    pub(crate) fn try_buffers(&self, bytes: usize) -> Option<Lease> {
        let Lease { streams, user, .. } = &self.slot;
        let charge = streams.budget().try_buffers(user, bytes as u64)?;
        Some(streams.lease(user.clone(), charge))
    }

    /// Waits for buffers. The caller must apply a timeout.
    pub(crate) async fn reserve(&self, rank: Rank, bytes: usize) -> Lease {
        let Lease { streams, user, .. } = &self.slot;
        let (tx, rx) = async_channel::bounded(1);
        streams.update(|it| it.request(user, rank, bytes as u64, tx, |tx| !tx.is_closed()));
        rx.recv().await.expect("every request is granted")
    }
}
