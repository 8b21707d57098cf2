//! An HTTP client for services that use Hadoop's authentication, such as the KMS and Ranger Admin.
//!
//! All requests run on one background thread, which starts with the first request. Their futures
//! therefore work on any executor, including a shard.
//!
//! A login identifies only the client. Use HTTPS to authenticate the server and to protect the data.
#![forbid(unsafe_code)]

mod background;
mod client;
mod error;
mod login;
mod server;
mod tls;

pub use client::{Client, Options, Response, escape};
pub use error::Error;
pub use login::Login;
