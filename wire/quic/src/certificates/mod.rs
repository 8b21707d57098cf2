//! Certificates and TLS: who a peer is, and who says so.

pub(crate) mod certificate;
pub(crate) mod connections;
pub(crate) mod credentials;
pub(crate) mod https;
pub mod identity;
pub mod login;
pub mod pki;
pub(crate) mod reloader;
pub(crate) mod renewal;
pub(crate) mod revocation;
pub(crate) mod tls;
