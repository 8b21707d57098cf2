//! The Hadoop commands that Hadal does not support, and the error that names them.

use super::console::Console;

/// Hadoop `dfsadmin` commands that Hadal does not support.
const DFSADMIN_UNSUPPORTED: &[&str] = &[
    "deleteBlockPool",
    "finalizeUpgrade",
    "provisionSnapshotTrash",
    "refresh",
    "refreshCallQueue",
    "restoreFailedStorage",
    "upgrade",
];

/// Hadoop `debug` commands that Hadal does not support.
const DEBUG_UNSUPPORTED: &[&str] = &["verifyEC"];

/// The arguments of an unsupported tool. Anything is accepted, so that the user sees the "not
/// supported" message instead of a usage error.
#[derive(clap::Args, Debug)]
pub(crate) struct AnyArguments {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    _words: Vec<String>,
}

/// Returns whether `command` is a Hadoop command that Hadal does not support.
pub(crate) fn is_missing(group: &str, command: &str) -> bool {
    let commands = match group {
        "dfsadmin" => DFSADMIN_UNSUPPORTED,
        "debug" => DEBUG_UNSUPPORTED,
        _ => &[],
    };
    commands.contains(&command)
}

/// Reports that a Hadoop feature is not supported, and returns the exit code.
pub(crate) fn missing(console: &Console, feature: &str) -> i32 {
    console.error(message(feature));
    1
}

pub(crate) fn message(feature: &str) -> String {
    format!("{feature}: UnsupportedOperationException: {feature} is not supported in this version")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_command_lists_are_sorted() {
        for commands in [DFSADMIN_UNSUPPORTED, DEBUG_UNSUPPORTED] {
            assert!(commands.is_sorted());
        }
        assert!(is_missing("dfsadmin", "upgrade") && !is_missing("dfsadmin", "report"));
    }
}
