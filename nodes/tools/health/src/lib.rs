//! Judges a cluster's health. `hadal status`, `hadal doctor`, the web UI and the alerts all show
//! this one verdict, with the same remedies.
//!
//! A [`survey`] collects what the nodes say, [`checks`] and `slowness` turn that into a list of
//! [`finding`]s, and an [`Assessment`] sorts those into problems and notices.
#![forbid(unsafe_code)]
#![allow(missing_docs, reason = "most names say everything")]

mod assessment;
pub mod checks;
pub mod finding;
mod slowness;
pub mod survey;

pub use assessment::Assessment;
pub use slowness::leader;
