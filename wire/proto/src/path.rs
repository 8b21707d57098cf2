//! The rules for paths that clients, front ends and the namespace share.

use crate::{Fault, FaultClass, JavaException};
use alloc::format;
use alloc::string::String;
use hadal_types::InodeId;

const INODES: &str = "/.reserved/.inodes/";

/// The path that names an inode by its number, as in HDFS: `/.reserved/.inodes/16392`.
///
/// Every call except Concat accepts such a path, and names may follow the number. The path still
/// leads to the inode after a rename, and leads nowhere after a delete. Permissions are checked
/// along the inode's current path.
#[must_use]
pub fn inode_path(inode: InodeId) -> String {
    format!("{INODES}{}", inode.0)
}

/// Checks a path at which something is to be created, by the rules of HDFS's `DFSUtil.isValidName`.
/// Other paths need not follow these rules: they merely lead nowhere.
///
/// # Errors
/// `InvalidArgument` if the path is relative, or has a colon or a component that is `.`, `..` or
/// empty. Trailing slashes are allowed, and so is `..` after an inode number.
pub fn check_new_path(path: &str) -> Result<(), Fault> {
    let invalid = |why: &str| {
        // Do not echo a hostile path at full length.
        let shown: String = path.chars().take(256).collect();
        let message = format!("Invalid path name {shown} ({why})");
        Err(Fault::new(FaultClass::InvalidArgument, message).thrown_as(JavaException::InvalidPath))
    };
    if !path.starts_with('/') {
        return invalid("it must start with /");
    }
    // Names are short, so plain loops over the bytes beat the searches of `str`.
    if path.bytes().fold(false, |any, byte| any | (byte == b':')) {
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
    fn new_paths_follow_the_rules_of_hdfs() {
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
