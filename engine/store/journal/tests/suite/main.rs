//! Tests for the journal, on an in-memory disk.

mod common;
mod copies;
mod crashes;
mod purges;
mod rot;
mod scenarios;
