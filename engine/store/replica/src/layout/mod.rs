//! The on-disk formats, and where each byte of a replica is stored.

pub(crate) mod damage;
pub(crate) mod format;
pub(crate) mod geometry;
pub(crate) mod identity;
pub(crate) mod packed;
