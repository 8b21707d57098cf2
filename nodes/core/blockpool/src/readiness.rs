//! Decides whether a DataNode is ready, meaning that clients will be sent to its replicas
//! whichever NameNode is active.

use alloc::format;
use alloc::string::String;

/// What one NameNode knows about this DataNode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Contact {
    /// The NameNode is down, or is loading its namespace.
    Unreachable,
    /// The NameNode has rejected this DataNode for the given reason.
    Refused(String),
    /// The NameNode does not have the current address and a report of every storage yet.
    Joining,
    /// The NameNode had both, but has asked for them again, usually because it restarted.
    Rejoining,
    /// The NameNode has both.
    Reported,
}

/// Returns why a DataNode is not ready, given the ID and state of each NameNode in one nameservice.
#[must_use]
pub fn obstacle(namenodes: &[(String, Contact)]) -> Option<String> {
    let is_known = namenodes.iter().any(|it| it.1 == Contact::Reported);
    let pending = namenodes.iter().find_map(|(id, contact)| match contact {
        Contact::Unreachable | Contact::Reported => None,
        // Otherwise, restarting a standby would make all DataNodes unready at once. The standby's
        // own readiness covers their reports.
        Contact::Rejoining if is_known => None,
        Contact::Joining | Contact::Rejoining => {
            Some(format!("{id} does not have its block report yet"))
        }
        Contact::Refused(reason) => Some(format!("{id} refuses it: {reason}")),
    });
    pending.or_else(|| (!is_known).then(|| "it cannot reach any NameNode".into()))
}
