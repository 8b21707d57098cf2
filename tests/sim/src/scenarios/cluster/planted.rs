//! The planted faults in the daemons and the client that the `cluster` scenario must detect.

/// Faults that only surface with two NameNodes.
const NEED_TWO_NAMENODES: [&str; 1] = ["forget-promise"];

/// Returns whether a fault only surfaces with two NameNodes.
pub(super) fn needs_two(name: &str) -> bool {
    NEED_TWO_NAMENODES.contains(&name)
}

/// The faults that this scenario must detect, each within 300 seeds.
pub(super) const NAMES: [&str; 36] = [
    "forget-promise",
    "ack-before-persist",
    "commit-on-one",
    "skip-commit-barrier",
    "skip-read-barrier",
    "forget-retries",
    "forget-retries-on-replay",
    "forget-leases-on-replay",
    "forget-attributes-on-replay",
    "command-before-commit",
    "accept-stale-replicas",
    "skip-replication",
    "forget-received",
    "lose-notices",
    "lose-arrivals",
    "lose-calls",
    "skip-feed-edit",
    "ignore-register",
    "skip-sync",
    "skip-hsync",
    "skip-hflush",
    "ack-unflushed-packets",
    "ack-queued-frames",
    "hide-tail",
    "ack-before-downstream",
    "show-unacked",
    "append-under-old-stamp",
    "send-ahead",
    "trust-any-digest",
    "skip-verify",
    "skip-permissions",
    "skip-snapshot-copy",
    "snapshot-without-survey",
    "free-snapshot-blocks",
    "leak-snapshot-blocks",
    "forget-usage-on-rename",
];

/// Faults that this scenario cannot detect, because other safeguards prevent the damage. See the
/// README for details.
pub(super) const UNPROVEN: [&str; 1] = ["trust-remembered-locations"];
