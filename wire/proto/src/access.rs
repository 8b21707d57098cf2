//! Explanations of why a user may or may not access a path.

use crate::wire_struct;
use alloc::string::String;
use alloc::vec::Vec;

wire_struct! {
    /// What one user may do with one path.
    pub struct AccessExplanation {
        /// The groups that the verdicts assume.
        pub groups: Vec<String>,
        /// One verdict for each operation that applies to a file, a directory or a missing path.
        pub verdicts: Vec<AccessVerdict>,
    }
}

wire_struct! {
    /// The result of one operation's permission checks.
    pub struct AccessVerdict {
        /// One of `stat`, `read`, `list`, `write`, `execute`, `create` and `delete`.
        pub operation: String,
        /// Whether all checks passed.
        pub is_allowed: bool,
        /// Names the deciding mode, ACL entry or policy. The wording is not stable.
        pub reason: String,
    }
}
