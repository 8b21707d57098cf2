//! Temporary file names, both in the cluster and on the local disk.

use hadal_proto::client::NAME_LEN_MAX;

/// The same suffix that Hadoop uses.
const SUFFIX: &str = "._COPYING_";
/// A length in bytes that any cluster is assumed to allow.
const SHORT_LEN: usize = 64;

/// Returns a unique temporary name for `name`, in the form `.NAME.RANDOM._COPYING_`. The leading
/// dot makes Spark and Hive skip the file. A long `name` is truncated so that the result is always
/// valid.
pub(super) fn temporary_name(name: &str) -> String {
    let random = getrandom::u64().expect("the operating system provides random numbers");
    let random = format!(".{random:016x}{SUFFIX}");
    // The cluster's limit may be below the default, so do not make a long name any longer.
    let len_max = name.len().clamp(SHORT_LEN, NAME_LEN_MAX);
    let prefix_len = name.floor_char_boundary(len_max - 1 - random.len());
    format!(".{}{random}", &name[..prefix_len])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_names_are_hidden_unique_and_never_too_long() {
        for name in [
            "a",
            "part-00000",
            &"n".repeat(255),
            &"ä".repeat(127),
            &"\u{1f40b}".repeat(63),
        ] {
            let (one, other) = (temporary_name(name), temporary_name(name));
            assert_ne!(one, other);
            assert!(one.starts_with('.') && one.ends_with("._COPYING_"), "{one}");
            assert!(one.len() <= 255, "{} bytes", one.len());
            let start: String = name.chars().take(40).collect();
            assert!(one[1..].starts_with(&start), "{one}");
        }
    }
}
