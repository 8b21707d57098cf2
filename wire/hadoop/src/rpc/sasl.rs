//! The server side of SASL on Hadoop RPC.
//!
//! A [`Handshake`] takes a connection from its preamble to its connection context, and asks its
//! driver to check the client's Kerberos ticket or to look up its token. All frames pass through a
//! [`Channel`], which protects them once the client has chosen integrity or privacy.

mod channel;
mod error;
mod handshake;

pub use channel::Channel;
pub use error::SaslError;
pub use handshake::{Handshake, Identity, KerberosUser, Policy, Step, UserName};

#[cfg(test)]
mod tests;
