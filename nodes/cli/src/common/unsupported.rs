//! The Hadoop commands that Hadal does not support, and the error that names them.

use super::console::Console;

/// Hadoop `dfsadmin` commands that Hadal does not support.
const DFSADMIN_MISSING: &[&str] = &[
    "allowSnapshot",
    "clrQuota",
    "clrSpaceQuota",
    "deleteBlockPool",
    "disallowSnapshot",
    "finalizeUpgrade",
    "provisionSnapshotTrash",
    "reconfig",
    "refresh",
    "refreshCallQueue",
    "refreshServiceAcl",
    "refreshSuperUserGroupsConfiguration",
    "restoreFailedStorage",
    "setQuota",
    "setSpaceQuota",
    "upgrade",
];

/// Hadoop `debug` commands that Hadal does not support.
const DEBUG_MISSING: &[&str] = &["verifyEC"];

/// Returns whether `verb` is a Hadoop command that Hadal does not support.
pub(crate) fn is_missing(group: &str, verb: &str) -> bool {
    let verbs = match group {
        "dfsadmin" => DFSADMIN_MISSING,
        "debug" => DEBUG_MISSING,
        _ => &[],
    };
    verbs.contains(&verb)
}

/// Reports that a Hadoop feature is not supported, and returns the exit code.
pub(crate) fn missing(console: &Console, what: &str) -> i32 {
    console.error(format!(
        "{what}: UnsupportedOperationException: {what} is not supported in this version"
    ));
    1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_command_lists_are_sorted() {
        for verbs in [DFSADMIN_MISSING, DEBUG_MISSING] {
            assert!(verbs.is_sorted());
        }
        assert!(is_missing("dfsadmin", "upgrade") && !is_missing("dfsadmin", "report"));
    }
}
