//! Buckets, which give directories the short names that S3 clients use.

use crate::key::Key;
use crate::wire_struct;
use alloc::string::String;
use core::fmt;
use core::net::Ipv4Addr;
use hadal_types::InodeId;

const BUCKETS: &str = "/.reserved/.buckets/";

/// Returns whether `path` starts at a bucket, as [`BucketName::path`] does.
#[must_use]
pub fn is_bucket_path(path: &str) -> bool {
    let names = path.split('/').filter(|name| !name.is_empty());
    names.take(2).eq(BUCKETS.trim_matches('/').split('/'))
}

/// A name that follows S3's rules for buckets, so it is also valid in a host name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct BucketName(String);

/// A string is not a [`BucketName`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "\"{0:.80}\" is not a valid bucket name: use 3 to 63 lowercase letters, digits, hyphens and \
     periods that form a host name other than an IP address"
)]
pub struct BucketNameError(String);

impl BucketName {
    /// Validates a name.
    ///
    /// # Errors
    /// Fails if the name does not follow S3's rules.
    pub fn new(name: impl Into<String>) -> Result<Self, BucketNameError> {
        let name: String = name.into();
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        let is_label =
            |it: &str| !it.is_empty() && it.bytes().all(is_allowed) && it.trim_matches('-') == it;
        if (3..=63).contains(&name.len())
            && name.split('.').all(is_label)
            && name.parse::<Ipv4Addr>().is_err()
        {
            return Ok(Self(name));
        }
        Err(BucketNameError(name))
    }

    /// Returns the name as it was given.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns `/.reserved/.buckets/NAME`, which the NameNode replaces with the path of the
    /// bucket's directory. A call that uses this path cannot reach or recreate a deleted bucket.
    #[must_use]
    pub fn path(&self) -> String {
        [BUCKETS, self.as_str()].concat()
    }

    /// Returns the path of a key, below [`Self::path`].
    #[must_use]
    pub fn path_of(&self, key: &Key) -> String {
        key.path_in(&self.path())
    }
}

impl fmt::Display for BucketName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

wire_struct! {
    /// What the namespace stores for a bucket.
    pub struct BucketRecord {
        /// A valid [`BucketName`].
        pub name: String,
        /// The directory's canonical path. The bucket does not follow the directory if it moves.
        pub path: String,
        /// The directory that had this path when the bucket was created.
        pub inode: InodeId,
        /// The owner of that directory at the time.
        pub owner: String,
        /// When the bucket was created, in milliseconds since the Unix epoch.
        pub created_ms: u64,
        /// Whether deleting the empty bucket also deletes the directory.
        pub owns_directory: bool,
    }
}

wire_struct! {
    /// A bucket in a listing.
    pub struct BucketStatus {
        /// The stored record, but with the current owner.
        pub record: BucketRecord,
        /// Whether the directory exists. If not, the record only reserves the name.
        pub has_directory: bool,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_the_rules_of_s3() {
        for name in ["abc", "0a.b-c", "1.2.3", &"a".repeat(63)] {
            assert!(BucketName::new(name).is_ok(), "{name}");
        }
        let invalid = " ab Abc a_b a/b ... .ab ab. a..b -ab a-.b a.-b 10.0.0.1";
        for name in invalid.split(' ').chain([&*"a".repeat(64)]) {
            assert!(BucketName::new(name).is_err(), "{name}");
        }
    }
}
