//! Tests for the encodings of all messages.

// The decoded samples include the fields that only debug builds have.
#[cfg(debug_assertions)]
#[path = "../frozen/mod.rs"]
mod frozen;
mod hostile_bytes;
mod versions;
