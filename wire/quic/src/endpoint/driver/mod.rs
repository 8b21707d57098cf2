//! Drives quinn's protocol state machines with one task per socket.
//!
//! quinn's own driver uses a task, a timer and a channel per connection, and sends at most ten
//! datagrams per system call. At the Ethernet MTU, that overhead costs more than the encryption.
//! This driver fills each system call to capacity, processes each datagram in the task that
//! received it, and uses one timer for all connections. It runs on any [`quinn::Runtime`] and
//! [`quinn::AsyncUdpSocket`], so shards, applications and the simulator all use it.
//!
//! The lock order is the endpoint, then a connection, then the [`run_queue`].

mod connection;
mod endpoint;
mod run_queue;
mod socket;
mod table;
mod task;

pub(crate) use connection::{Connection, Inbound, ReadError, WriteError};
pub(crate) use endpoint::{Endpoint, Listener};
