//! Wire formats for Hadoop's protocols, as spoken by unmodified clients. This crate uses no sockets
//! or clocks.
//!
//! * [`hdfs`]: types shared by the protocols, such as blocks, DataNodes and file statuses, and
//!   conversions from Hadal's own types.
//! * [`rpc`]: the preamble, frames and headers of Hadoop RPC version 9.
//! * [`exception`]: the Java exception for each fault.
//! * [`access`]: rules for accepting unauthenticated clients.
//! * [`client`]: ClientProtocol, which clients use to call NameNodes.
//! * [`client_datanode`]: ClientDatanodeProtocol, which readers and operators use to call
//!   DataNodes.
//! * [`transfer`]: DataTransferProtocol, which clients use to read and write blocks on DataNodes.
//!
//! The message types are written by hand. They use the field numbers from Hadoop's `.proto` files
//! but include only the fields that Hadal reads or writes; protobuf skips the rest. Fields that
//! Hadoop marks as `required` are always sent, because its decoders need them. `FIELDS.md` lists
//! the other fields, and what their absence means for clients.
#![forbid(unsafe_code)]

pub mod access;
pub mod client;
pub mod client_datanode;
pub mod exception;
pub mod hdfs;
pub mod meta_info;
pub mod rpc;
pub mod transfer;
