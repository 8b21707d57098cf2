//! Object keys: how they map to paths, and the messages that list them.

use crate::client::FileStatus;
use crate::snapshot::SNAPSHOT_DIR;
use crate::wire_struct;
use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

/// S3's limit on the length of a new key, in bytes. Files from other clients can have longer keys.
pub const KEY_LEN_MAX: usize = 1024;

/// The private-use character that stands for a colon, which HDFS forbids in names. Cygwin and WSL
/// use the same one. `%3A` would be ambiguous, because Hive's partition names contain it.
pub const STORED_COLON: char = '\u{f03a}';

/// Replaces each colon in a name or path with U+F03A, which the file system can store.
#[must_use]
pub fn stored_name(shown: &str) -> Cow<'_, str> {
    replace(shown, ':', STORED_COLON)
}

/// Restores the colons in a name or path. This is the inverse of [`stored_name`].
#[must_use]
pub fn shown_name(stored: &str) -> Cow<'_, str> {
    replace(stored, STORED_COLON, ':')
}

fn replace(text: &str, from: char, to: char) -> Cow<'_, str> {
    if text.contains(from) {
        Cow::Owned(text.replace(from, to.encode_utf8(&mut [0; 4])))
    } else {
        Cow::Borrowed(text)
    }
}

/// An object key that names a path below a directory. A trailing slash denotes a directory.
///
/// Keys are never normalized, so no two keys name the same file and no key leaves its directory.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Key(String);

/// Why a string is not a [`Key`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KeyError {
    /// The string is empty.
    #[error("a key cannot be empty")]
    Empty,
    /// One of the parts between slashes is empty.
    #[error("a key cannot start with a slash or have two slashes in a row")]
    EmptyComponent,
    /// One of the parts between slashes is `.`, `..` or `.snapshot`.
    #[error("a key cannot have the component {0:?}, because each component is a file name")]
    Component(String),
    /// The string contains NUL, or the character that stands for a colon.
    #[error("a key cannot contain the character {0:?}")]
    Character(char),
}

impl Key {
    /// Validates a key. The NameNode checks lengths when it creates the file.
    ///
    /// # Errors
    /// Fails if the key does not correspond to a path.
    pub fn new(key: impl Into<String>) -> Result<Self, KeyError> {
        let key = Self(key.into());
        if key.0.is_empty() {
            return Err(KeyError::Empty);
        }
        if let Some(found) = key.0.chars().find(|it| matches!(*it, '\0' | STORED_COLON)) {
            return Err(KeyError::Character(found));
        }
        let is_special = |name: &&str| matches!(*name, "" | "." | ".." | SNAPSHOT_DIR);
        match key.components().split('/').find(is_special) {
            Some("") => Err(KeyError::EmptyComponent),
            Some(name) => Err(KeyError::Component(name.into())),
            None => Ok(key),
        }
    }

    /// Returns the key as it was given.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether the key ends with a slash.
    #[must_use]
    pub fn is_directory(&self) -> bool {
        self.0.ends_with('/')
    }

    /// Returns the key's path below `directory`, without a trailing slash.
    #[must_use]
    pub fn path_in(&self, directory: &str) -> String {
        let relative = stored_name(self.components());
        [directory.trim_end_matches('/'), "/", &relative].concat()
    }

    fn components(&self) -> &str {
        self.0.strip_suffix('/').unwrap_or(&self.0)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

wire_struct! {
    /// Selects a page of the keys below a directory. None of the strings has to be a valid key.
    #[derive(Default)]
    pub struct KeyQuery {
        /// Only keys that start with this are listed.
        pub prefix: String,
        /// Unless this is empty, keys that contain it after the prefix are cut off after its first
        /// occurrence there, and each result is listed once as a common prefix.
        pub delimiter: String,
        /// Only keys and common prefixes that sort after this are listed.
        pub start_after: String,
        /// Empty for the first page, and the previous page's [`KeyListing::next`] after that.
        pub resume_at: String,
        /// The maximum number of entries. The NameNode may return fewer.
        pub limit: u32,
    }
}

wire_struct! {
    /// One page of keys and common prefixes.
    #[derive(Default)]
    pub struct KeyListing {
        /// The entries, sorted by their UTF-8 bytes. May be empty even though `next` is set.
        pub entries: Vec<ListedKey>,
        /// Where the next page starts, or `None` if this is known to be the last one.
        pub next: Option<String>,
    }
}

wire_struct! {
    /// A key or a common prefix.
    pub struct ListedKey {
        /// Relative to the listed directory, with colons restored.
        pub key: String,
        /// The status of the file or directory, or `None` for a common prefix.
        pub status: Option<FileStatus>,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_map_to_valid_paths() {
        for (key, path) in [
            ("a", "/b/a"),
            ("a/é /", "/b/a/é "),
            ("...", "/b/..."),
            ("t=1%3A2/1:2", "/b/t=1%3A2/1\u{f03a}2"),
        ] {
            assert_eq!(Key::new(key).unwrap().path_in("/b/"), path);
            assert_eq!(crate::check_new_path(path), Ok(()));
            assert_eq!(shown_name(&path[3..]), key.trim_end_matches('/'));
        }
    }

    #[test]
    fn keys_that_would_alias_another_path_are_rejected() {
        let keys = "|/|/a|a//|a//b|.|a/./b|../b|a/..|.snapshot/s/a|a\0|1\u{f03a}2";
        for key in keys.split('|') {
            assert!(Key::new(key).is_err(), "{key:?}");
        }
    }
}
