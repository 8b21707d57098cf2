//! Access rules that all of a node's threads share, and that can be replaced while it runs.
//!
//! Front ends consult the rules on every call, so a change also applies to open connections.
#![forbid(unsafe_code)]

pub mod front_ends;
mod reloadable;
mod service_acls;

pub use hadal_service_acl::{Policy, Service, Subject};
pub use reloadable::Reloadable;
pub use service_acls::ServiceAcls;
