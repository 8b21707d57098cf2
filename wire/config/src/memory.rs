//! The `[memory]` section.

use crate::declare::{Form, SectionText, SettingText, section};
use crate::units::Size;
use serde::{Deserialize, Serialize};

section! {
    /// The memory of each node on this host.
    pub struct Memory {
        /// The memory that one node may use. The node sizes its buffers, queues and namespace to
        /// fit. If this is 0 or exceeds the cgroup's limit or the host's memory, the lower of those
        /// applies. Set it if nodes share a host and have no cgroup limits.
        pub limit: Size = Size(0),
    }
}

impl Memory {
    /// Returns the limit that applies to this process.
    #[must_use]
    pub fn limit_bytes(&self) -> usize {
        let available = hadal_env::memory_limit();
        match usize::try_from(self.limit.0) {
            Ok(0) | Err(_) => available,
            Ok(limit) => limit.min(available),
        }
    }
}
