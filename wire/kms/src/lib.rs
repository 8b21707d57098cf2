//! A client for the REST API of Hadoop's Key Management Server (KMS), which Ranger KMS also has.
//!
//! Each file in an encryption zone has its own key, which is stored *wrapped* (encrypted) by the
//! zone's key. The NameNode has the KMS generate wrapped keys, and clients have it unwrap them. An
//! unwrapped key never appears in an error or a log, and is wiped when it is dropped. Copies in the
//! buffers of the HTTP and TLS libraries are not wiped.
#![forbid(unsafe_code)]

mod client;
mod error;
mod json;

pub use client::Kms;
pub use error::KmsError;
pub use hadal_rest::Login;
pub use json::{GeneratedKey, Metadata};
pub use zeroize::Zeroizing;
