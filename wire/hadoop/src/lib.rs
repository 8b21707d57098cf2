//! The formats of Hadoop's protocols, as unmodified clients use them. This crate uses no socket and no clock.
//!
//! * [`hdfs`]: types that the protocols share, such as blocks, DataNodes and file statuses, and conversions from
//!   Hadal's own.
//! * [`rpc`]: Hadoop RPC, version 9: preamble, frames, headers.
//! * [`exception`]: the Java exception for each fault.
//! * [`access`]: which clients are accepted, without authentication.
//! * [`client`]: ClientProtocol, with which clients call NameNodes.
//! * [`client_datanode`]: ClientDatanodeProtocol, with which readers and operators call DataNodes.
//! * [`transfer`]: DataTransferProtocol, with which they call DataNodes.
//!
//! The message types are written by hand, with the field numbers of Hadoop's `.proto` files and only the fields that
//! Hadal reads or writes. protobuf skips all others. Fields that Hadoop calls `required` are always sent, as its
//! decoders need them.
#![forbid(unsafe_code)]

pub mod access;
pub mod client;
pub mod client_datanode;
pub mod exception;
pub mod hdfs;
pub mod meta_info;
pub mod rpc;
pub mod transfer;
