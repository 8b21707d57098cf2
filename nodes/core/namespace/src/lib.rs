//! The NameNode's namespace as a data structure: the tree, the edits that change it, and its
//! images. `hadal-namesystem` serves it. This crate never touches clocks, sockets or files.
//!
//! Other crates can change what is journaled only through [`state::State::apply`].
//!
//! Each module imports only the modules below it:
//!
//! * `export`: prepares a namespace to be written as an HDFS image.
//! * `import`: builds a namespace from the inodes of an HDFS image.
//! * `image`: saves, loads and inspects images.
//! * `state`: everything that edits determine, and the function that applies them.
//! * `walk`: visits subtrees in bounded steps.
//! * `access`: decides what a caller may do and see.
//! * `path`: resolves paths, along with the attributes that they inherit.
//! * `tree`: directories, snapshots, usage counters and erasure coding groups.
//! * `lease`: the writer of each open file.
//! * `inode`: the memory layout of inodes.
//! * `radix`: the copy-on-write array that makes clones cheap.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

pub mod access;
pub mod export;
pub mod image;
pub mod import;
pub mod inode;
pub mod lease;
pub mod path;
mod radix;
pub mod state;
pub mod tree;
pub mod walk;
