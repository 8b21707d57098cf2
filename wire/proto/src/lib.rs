//! Every message that Hadal processes exchange, and every edit, as plain values with a single
//! encoding.
//!
//! * [`codec`]: the encoding. Integers are fixed-width and little-endian. Strings, byte strings and
//!   lists start with a `u32` count. A count that is too large for the rest of the frame is
//!   rejected, so a decoder never allocates more than a small multiple of its input size.
//! * [`frame`]: stream framing, including the prelude, call frames and append frames.
//! * One module per protocol defines its requests and responses. [`protocol`] defines which roles
//!   may use each protocol.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

pub mod access;
pub mod access_key;
pub mod acl;
pub mod activity;
pub mod admin;
mod block_token;
pub mod bucket;
mod caller_context;
pub mod client;
pub mod codec;
pub mod datanode;
pub mod delegation;
pub mod edit;
pub mod election;
pub mod encryption;
pub mod erasure;
pub mod fault;
pub mod feed;
pub mod frame;
pub mod ha;
pub mod image;
pub mod import;
pub mod key;
pub mod latency;
pub mod nodes;
pub mod object;
mod path;
mod primitives;
pub mod protocol;
mod proxied_user;
pub mod qjournal;
pub mod quota;
pub mod sharing;
pub mod snapshot;
pub mod staging;
pub mod storage;
pub mod ticket_login;
pub mod topology;
pub mod transfer;
pub mod trash;
pub mod upgrade;
pub mod usage;
pub mod xattr;

pub use codec::{
    DecodeError, Input, Output, Wire, decode, decode_versioned, encode, encode_versioned,
};
pub use fault::{Fault, FaultClass, JavaException};
pub use path::{check_new_path, inode_path, pinned_inode_path, pinned_origin, without_origin};
pub use protocol::{Protocol, ProtocolId};
