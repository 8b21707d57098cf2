//! Examines what a volume holds at startup, and decides what state each replica is in.

pub(crate) mod candidate;
pub(crate) mod index;
pub(crate) mod inspect;
pub(crate) mod merge;
pub(crate) mod slots;
pub(crate) mod table;
pub(crate) mod unreadable;
