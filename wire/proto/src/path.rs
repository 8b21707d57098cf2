//! Path rules shared by clients, front ends and the namespace.

use crate::{Fault, FaultClass, JavaException};
use alloc::format;
use alloc::string::String;
use hadal_types::InodeId;

const INODES: &str = "/.reserved/.inodes/";

/// Returns the path that addresses an inode by ID, as in HDFS: `/.reserved/.inodes/16392`.
///
/// Every call except `Concat` accepts inode paths, and further components may follow the ID. The
/// path still resolves after the inode is renamed, but not after it is deleted. Permissions are
/// checked along the inode's current path.
#[must_use]
pub fn inode_path(inode: InodeId) -> String {
    format!("{INODES}{}", inode.0)
}

/// Validates a path that is about to be created, using the rules of HDFS's `DFSUtil.isValidName`.
/// Lookups do not need this check, because an invalid path simply does not resolve.
///
/// # Errors
/// Returns `InvalidArgument` if the path is relative, contains a colon, or has a component that is
/// `.`, `..` or empty. Trailing slashes are allowed, and so is `..` after an inode ID.
pub fn check_new_path(path: &str) -> Result<(), Fault> {
    let invalid = |reason: &str| {
        // Truncate the path, so that a malicious client cannot cause a huge error message.
        let display_path: String = path.chars().take(256).collect();
        let message = format!("Invalid path name {display_path} ({reason})");
        Err(Fault::new(FaultClass::InvalidArgument, message).thrown_as(JavaException::InvalidPath))
    };
    if !path.starts_with('/') {
        return invalid("it must start with /");
    }
    // Names are short, so plain byte loops are faster than the `str` search methods.
    if path
        .bytes()
        .fold(false, |has_colon, byte| has_colon | (byte == b':'))
    {
        return invalid("a name cannot contain a colon");
    }
    let trimmed = path.trim_end_matches('/').as_bytes();
    for name in trimmed.split(|byte| *byte == b'/').skip(1) {
        match name {
            b"" => return invalid("it has an empty component"),
            b".." if path.starts_with(INODES) => {}
            b"." | b".." => return invalid("a name cannot be . or .."),
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_paths_are_validated_as_in_hdfs() {
        for valid in [
            "/",
            "//",
            "/a/b c/ü",
            "/a/",
            "/a//",
            "/.reserved/.inodes/7/..",
        ] {
            assert_eq!(check_new_path(valid), Ok(()), "{valid}");
        }
        for invalid in ["", "a", "//a", "/a//b", "/a/./b", "/..", "/a:b"] {
            let fault = check_new_path(invalid).unwrap_err();
            assert_eq!(
                fault.exception,
                Some(JavaException::InvalidPath),
                "{invalid}"
            );
        }
    }
}
