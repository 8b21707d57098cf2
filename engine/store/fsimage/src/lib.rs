//! Checkpoint images of the namespace. An image is a file of independent, checksummed sections, and
//! is published atomically.
//!
//! `nodes/core/namespace` defines what the sections contain. This crate treats each section as an
//! opaque byte stream. Reading a section either returns exactly what was written or fails.
//!
//! # Files in an image directory
//!
//! | name | contents |
//! |---|---|
//! | `fsimage_<txid>` | a published image; `<txid>` is its last transaction, as 20 digits |
//! | `fsimage_rollback_<txid>` | the rollback image for the rolling upgrade that started at `<txid>` |
//! | `fsimage.ckpt_<txid>`, `fsimage_rollback_<txid>.ckpt` | an image being written |
//! | `fsimage.ckpt_<txid>.recv` | an image being received from another NameNode |
//!
//! An image gets its published name only once it is fully durable. If a published image fails
//! verification, it must therefore have been corrupted later; a crash cannot be the cause.
//!
//! # Image format
//!
//! ```text
//! header block | chunks of all sections, back to back | section table | zero padding | footer block
//! ```
//!
//! A chunk is `{section u32, ordinal u32, length u32, crc32c u32, content}`. Every chunk except the
//! last in a section holds [`CHUNK_LEN`] bytes, so a reader can predict the next chunk's position
//! and detect a misplaced chunk. The table records where each section starts, which allows sections
//! to be read in parallel. Digests are XXH3-128. They detect corruption and differences between
//! images, but do not prove who wrote an image.
#![forbid(unsafe_code)]

mod copy;
mod directory;
mod error;
mod format;
mod reader;
mod writer;

pub use copy::ImageCopy;
pub use directory::{
    ImageFile, Loaded, image_name, list, list_rollback, newest, newest_read, remove_unfinished,
    retain, retain_rollback, rollback_ckpt_name, rollback_image_name,
};
pub use error::{ImageError, Skipped};
pub use format::{
    CHUNK_LEN, Digest, IDENTITY_BYTES_MAX, ImageInfo, SECTIONS_MAX, SectionId, SectionInfo,
};
pub use reader::{Contents, Image, SectionReader};
pub use writer::ImageWriter;
