//! Election of the active NameNode, including the failover controller and the thread that renews
//! the lease.

pub(crate) mod active_role;
pub(crate) mod controller;
pub(crate) mod lease_keeper;
pub(crate) mod peers;
pub(crate) mod stop;
