//! Tests for the journal, on an in-memory disk.

mod common;
mod copies;
mod crashes;
mod rot;
mod scenarios;
