//! A node's HTTP server: the listener, TLS, logins, host checks and threads. Front ends supply
//! routes to a [`Server`].
//!
//! One control thread accepts connections and serves health checks, metrics and the web UI. Data
//! routes have their own threads and their own connection limit, so transfers cannot delay those.
//! A new connection's TLS handshake and first login do run on the control thread.
//!
//! The modules, from the top layer to the bottom:
//!
//! * `server`: starts the threads and accepts connections
//! * `connection`: the TLS handshake, and a login for each request
//! * `data_threads`: moves a connection off the control thread
//! * `control_routes`: fair shares of the control thread
//! * `authentication`: chooses and checks a request's credential
//! * `cookie`: stands in for a Kerberos ticket
//! * `grant`: authenticates a redirected client
//! * `url_token`: delegation tokens in URLs
//! * `access`: user names without Kerberos
//! * `hosts`: the defense against other websites
//! * `cors`: the exceptions to that defense
//! * `interim`: keepalives during slow requests
//! * `probes`: the endpoints that need no login
//! * `tls`: certificates
//! * `reverse_dns`: host names for HTTPS URLs
//! * `shared_limit`: limits with a queue for each user
//! * `memory`: the division of the server's memory
//! * `upload`: request bodies
//! * `parameters`: Hadoop's URL syntax, which carries credentials too
//! * `exception`: Hadoop's error format
#![forbid(unsafe_code)]

mod access;
mod authentication;
mod connection;
mod control_routes;
mod cookie;
mod cors;
mod data_threads;
pub mod exception;
mod grant;
mod hosts;
mod interim;
mod memory;
pub mod parameters;
mod probes;
mod reverse_dns;
mod server;
mod shared_limit;
mod tls;
pub mod upload;
pub mod url_token;

pub use access::{Peer, STATIC_USER, admit};
pub use authentication::{
    Authenticated, Authenticator, Credential, Kerberos, KerberosEnabled, wall_ms,
};
pub use cors::trusted_origins;
pub use grant::GRANT;
pub use hosts::Hosts;
pub use memory::{ServerMemory, limit_unsent};
pub use probes::Probe;
pub use reverse_dns::ReverseDns;
pub use server::{ConnectionLimits, Server, data_thread_count, wait_for_logins};
pub use shared_limit::{Share, SharedLimit, UNCOUNTED_MAX};
pub use tls::Https;
