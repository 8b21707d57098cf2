//! The names and hard limits of extended attributes.

use crate::frame::CALL_FRAME_CAP;
use crate::{Fault, FaultClass, JavaException};
use alloc::format;
use alloc::string::String;

/// The namespaces, indexed by their number in Hadoop's protocol.
pub const XATTR_NAMESPACES: [&str; 5] = ["user", "trusted", "security", "system", "raw"];

/// The maximum combined size of an attribute's name and value, regardless of the configuration.
pub const XATTR_SIZE_MAX: usize = 32 << 10;

/// The maximum number of attributes per inode in all namespaces, regardless of the configuration.
pub const XATTRS_MAX: usize = 128;

/// Marks a file that block recovery left shorter than its recorded length. The value describes the
/// loss. `fsck` reports the file until a superuser removes the attribute.
pub const LOST_BYTES_XATTR: &str = "trusted.hadal.lost-bytes";

// All of an inode's attributes must fit in one response.
const _: () = assert!(XATTRS_MAX * XATTR_SIZE_MAX <= CALL_FRAME_CAP / 2);

/// Splits an attribute's name into its namespace, as an index into [`XATTR_NAMESPACES`], and the
/// rest. The namespace is case-insensitive.
///
/// # Errors
/// Returns `InvalidArgument` if the namespace is unknown or the rest is empty.
pub fn split_name(name: &str) -> Result<(usize, &str), Fault> {
    let (prefix, rest) = name.split_once('.').unwrap_or_default();
    let mut namespaces = XATTR_NAMESPACES.iter();
    let message = match namespaces.position(|known| known.eq_ignore_ascii_case(prefix)) {
        Some(_) if rest.is_empty() => "XAttr name cannot be empty.",
        Some(namespace) => return Ok((namespace, rest)),
        None => {
            "An XAttr name must be prefixed with user/trusted/security/system/raw, followed by a '.'"
        }
    };
    let fault = Fault::new(FaultClass::InvalidArgument, message);
    Err(fault.thrown_as(JavaException::HadoopIllegalArgument))
}

/// Validates an attribute's name and converts its namespace to lowercase.
///
/// # Errors
/// See [`split_name`].
pub fn canonical_name(name: &str) -> Result<String, Fault> {
    let (namespace, rest) = split_name(name)?;
    Ok(format!("{}.{rest}", XATTR_NAMESPACES[namespace]))
}

/// Returns whether a path starts with `/.reserved/raw`, which gives access to `raw.*` attributes.
#[must_use]
pub fn is_raw_path(path: &str) -> bool {
    let names = path.split('/').filter(|name| !name.is_empty());
    names.take(2).eq([".reserved", "raw"])
}
