//! The namespace.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

pub mod access;
pub mod image;
pub mod import;
pub mod inode;
pub mod lease;
pub mod path;
mod radix;
pub mod state;
pub mod tree;
pub mod walk;
