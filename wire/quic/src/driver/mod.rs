//! Drives quinn's protocol state machines with one task per socket.
//!
//! quinn's own driver has a task, a timer and a channel per connection, and sends at most ten
//! datagrams per system call. At Ethernet's MTU those costs exceed that of the encryption. This
//! driver fills each system call, processes a datagram in the task that received it, and keeps one
//! timer for all connections. It runs on any [`quinn::Runtime`] and [`quinn::AsyncUdpSocket`], so
//! shards, applications and the simulator share it.
//!
//! Locks are taken in this order: the endpoint, a connection, the [`run_queue`].

mod connection;
mod endpoint;
mod run_queue;
mod socket;
mod table;
mod task;

pub(crate) use connection::{Connection, Inbound, ReadError, WriteError};
pub(crate) use endpoint::{Endpoint, Listener};

use std::sync::{Mutex, MutexGuard, PoisonError};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
