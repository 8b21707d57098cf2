//! The SASL mechanisms of Hadoop's protocols: [`gssapi`] for tickets and [`digest`] for tokens.
//! Either can negotiate a [`Layer`] that protects the rest of the connection.

mod aes_ctr;
pub mod digest;
mod digest_layer;
mod directives;
pub mod gssapi;
mod layer;
mod triple_des;

pub use aes_ctr::AesCtr;
pub use layer::Layer;
