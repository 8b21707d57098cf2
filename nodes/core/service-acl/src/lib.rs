//! Service-level authorization: which users and hosts may use each protocol.
//!
//! A [`Policy`] is built from the properties of `hadoop-policy.xml`, and gives the verdicts of
//! Hadoop's `ServiceAuthorizationManager`. Nodes are not subject to it, because their certificates
//! already determine which protocols they may use.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod lists;
mod policy;
mod service;
#[cfg(test)]
mod tests;

pub use lists::{InvalidEntry, Resolve, Subject};
pub use policy::{Policy, PolicyError, Properties};
pub use service::Service;
