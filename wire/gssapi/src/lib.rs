//! A safe binding to the parts of MIT Kerberos that Hadal uses: GSSAPI (RFC 2744) for logins and
//! message protection, and a few `krb5` functions for diagnostics.
//!
//! The library is loaded at first use, so Hadal builds and runs without it. [`Context::wrap`] and
//! [`Context::unwrap`] only compute. Every other function may read files or contact a KDC, and must
//! not be called on a shard.
#![allow(unsafe_code)]
#![deny(clippy::undocumented_unsafe_blocks)]

mod context;
mod error;
mod ffi;
mod handles;
mod krb5;
mod replay_cache;

pub use context::{Context, Initiator, Login, ServiceKeys, Ticket, ticket};
pub use error::Error;
pub use handles::{Buffer, ServiceName};
pub use krb5::{
    default_realm, has_cache, host_realm, is_key_current, keytab_principals, use_config,
};
pub use replay_cache::check_replay_cache;
