//! Checkpoint images of the namespace: files of independent, checksummed sections, published atomically.
//!
//! `nodes/core/namesystem` defines what the sections hold. Here each is a stream of bytes that is read back exactly as written, or
//! not at all.
//!
//! # Files of an image directory
//!
//! | name | holds |
//! |---|---|
//! | `fsimage_<txid>` | a published image; `<txid>`, 20 digits, is the last transaction in it |
//! | `fsimage_rollback_<txid>` | the namespace to which the rolling upgrade that began with `<txid>` can go back |
//! | `fsimage.ckpt_<txid>`, `fsimage_rollback_<txid>.ckpt` | one being written |
//! | `fsimage.ckpt_<txid>.recv` | one being received from another NameNode |
//!
//! An image gets its published name only after all of it is durable. So a published image that does not verify was damaged
//! later, and never by a crash.
//!
//! # An image
//!
//! ```text
//! header block | chunks of all sections, back to back | table of sections | zeros to a whole block | footer block
//! ```
//!
//! A chunk is `{section u32, ordinal u32, length u32, crc32c u32, content}`. Every chunk of a section but its last holds
//! [`CHUNK_LEN`] bytes. So a reader knows what must come next, and notices a chunk in the wrong place. The table says where
//! each section starts, so sections can be read in parallel. Digests are XXH3-128: they show damage and differences, but do
//! not prove who wrote an image.
#![forbid(unsafe_code)]

mod copy;
mod directory;
mod error;
mod format;
mod reader;
mod writer;

pub use copy::ImageCopy;
pub use directory::{
    ImageFile, Loaded, image_name, list, list_rollback, newest, newest_read, retain,
    retain_rollback, rollback_ckpt_name, rollback_image_name,
};
pub use error::{ImageError, Skipped};
pub use format::{
    CHUNK_LEN, Digest, IDENTITY_BYTES_MAX, ImageInfo, SECTIONS_MAX, SectionId, SectionInfo,
};
pub use reader::{Contents, Image, SectionReader};
pub use writer::ImageWriter;
