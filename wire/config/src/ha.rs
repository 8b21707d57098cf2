//! The `[ha]` and `[fence]` sections.

use crate::declare::{Form, SectionText, SettingText, section};
use crate::units::Duration;
use serde::{Deserialize, Serialize};

section! {
    /// High availability.
    pub struct Ha {
        /// Whether failover is automatic. If off, the active NameNode changes only when you run
        /// `haadmin`.
        pub automatic: bool = true,
        /// Duration of the active lease. The JournalNodes grant this lease to one NameNode at a
        /// time, and that NameNode must keep renewing it to stay active. Must be the same on all
        /// hosts.
        pub lease_ttl: Duration = Duration(250),
        /// How often the active NameNode renews its lease.
        pub renew_interval: Duration = Duration(50),
        /// Prevent a NameNode in safe mode from becoming active. While in safe mode, the NameNode
        /// does not request the active lease and rejects commands to become active or an observer.
        #[hadoop("dfs.ha.nn.not-become-active-in-safemode", Flag)]
        pub not_become_active_in_safe_mode: bool = false,
        /// The IDs of the NameNodes that start as observers, which serve reads and never become
        /// active (`dfs.namenode.observer.enabled`). Clients opt in with `client.read_from`.
        pub observers: Vec<String> = Vec::new(),
    }
}

section! {
    /// How `haadmin -failover` fences a NameNode that may still be active. With JournalNodes,
    /// fencing is not needed for safety, because the old active NameNode stops serving requests
    /// when its lease expires, and the JournalNodes reject its writes.
    pub struct Fence {
        /// Do not promote a NameNode unless the old active NameNode has stepped down or a fencing
        /// command has succeeded.
        pub required: bool = false,
        /// The fencing command, which is run with `sh -c`. The environment variables
        /// `HADAL_TARGET_ID`, `HADAL_TARGET_HOST` and `HADAL_TARGET_PORT` identify the NameNode to
        /// fence. Exit code 0 means that the target is fenced. Leave empty for no fencing command.
        pub command: String = String::new(),
        /// A fencing command that runs longer than this is killed and treated as failed.
        pub timeout: Duration = Duration(30_000),
    }
}
