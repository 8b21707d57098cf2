//! Temporary file names, both in the cluster and on the local disk.

use crate::error::ClientError;
use hadal_proto::client::NAME_LEN_MAX;

/// The same suffix that Hadoop uses.
const SUFFIX: &str = "._COPYING_";
/// A length in bytes that any cluster is assumed to allow.
const SHORT_LEN: usize = 64;

/// Returns a unique temporary name for `name`, in the form `.NAME.RANDOM._COPYING_`. The leading
/// dot makes Spark and Hive skip the file. A long `name` is truncated so that the result is always
/// valid.
#[must_use]
pub fn temporary_name(name: &str, random: u64) -> String {
    let random = format!(".{random:016x}{SUFFIX}");
    // The cluster's limit may be below the default, so do not make a long name any longer.
    let len_max = name.len().clamp(SHORT_LEN, NAME_LEN_MAX);
    let prefix_len = name.floor_char_boundary(len_max - 1 - random.len());
    format!(".{}{random}", &name[..prefix_len])
}

/// Returns a temporary path in the same directory as `path`.
pub(crate) fn temporary_path(path: &str, random: u64) -> String {
    let (directory, name) = split(path);
    format!("{directory}{}", temporary_name(name, random))
}

/// Makes a NameNode's error speak of the path that the user gave.
pub(crate) fn hide_temporary_path(
    mut error: ClientError,
    temporary: &str,
    path: &str,
) -> ClientError {
    if let ClientError::Fault(fault) = &mut error {
        fault.message = fault.message.replace(split(temporary).1, split(path).1);
    }
    error
}

/// Splits a path after its last slash.
fn split(path: &str) -> (&str, &str) {
    path.split_at(path.rfind('/').map_or(0, |slash| slash + 1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_proto::{Fault, FaultClass};

    #[test]
    fn errors_do_not_mention_temporary_names() {
        let temporary = temporary_path("/d/a", 1);
        assert_eq!(temporary, "/d/.a.0000000000000001._COPYING_");
        let message = format!("quota exceeded by {temporary}, {}", &temporary[3..]);
        let error = Fault::new(FaultClass::QuotaExceeded, message).into();
        let shown = hide_temporary_path(error, &temporary, "/d/a").to_string();
        assert!(shown.ends_with("quota exceeded by /d/a, a"), "{shown}");
    }

    #[test]
    fn temporary_names_are_hidden_unique_and_never_too_long() {
        for name in [
            "a",
            "part-00000",
            &"n".repeat(255),
            &"ä".repeat(127),
            &"\u{1f40b}".repeat(63),
        ] {
            let (one, other) = (temporary_name(name, 1), temporary_name(name, 2));
            assert_ne!(one, other);
            assert!(one.starts_with('.') && one.ends_with("._COPYING_"), "{one}");
            assert!(one.len() <= 255, "{} bytes", one.len());
            let start: String = name.chars().take(40).collect();
            assert!(one[1..].starts_with(&start), "{one}");
        }
    }
}
