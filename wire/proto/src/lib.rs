//! Every message that two processes of Hadal exchange, and every edit, as plain values with one encoding.
//!
//! * [`codec`]: the encoding. Integers are little-endian and have a fixed length. Strings, byte strings and lists begin with a
//!   `u32` count. A count that does not fit the rest of the frame is refused, so a decoder never allocates more than a small
//!   multiple of the bytes it was given.
//! * [`frame`]: the layout of a stream: prelude, call frames, append frames.
//! * One module per protocol, with its requests and responses. [`protocol`] says which roles may use it.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

pub mod admin;
mod block_token;
pub mod client;
pub mod codec;
pub mod datanode;
pub mod edit;
pub mod election;
pub mod fault;
pub mod frame;
pub mod ha;
pub mod image;
mod path;
mod primitives;
pub mod protocol;
mod proxied_user;
pub mod qjournal;
pub mod transfer;
pub mod upgrade;

pub use codec::{DecodeError, Input, Output, Wire, decode, decode_kept, encode, encode_kept};
pub use fault::{Fault, FaultClass, JavaException};
pub use path::{check_new_path, inode_path};
pub use protocol::{Protocol, ProtocolId};
