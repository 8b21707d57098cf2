//! The HTTP server that WebHDFS and the web UI share.
#![forbid(unsafe_code)]

mod access;
mod authentication;
mod connection;
mod cookie;
pub mod exception;
mod grant;
mod hosts;
pub mod parameters;
mod reverse_dns;
mod server;
mod tls;
pub mod upload;
pub mod url_token;

pub use access::{Peer, STATIC_USER, admit};
pub use authentication::{Authenticated, Authenticator, Credential, Kerberos, wall_ms};
pub use connection::serve_secure;
pub use grant::GRANT;
pub use hosts::Hosts;
pub use reverse_dns::ReverseDns;
pub use server::serve;
pub use tls::Https;
