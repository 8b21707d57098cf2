//! The `[audit]` section.

use crate::declare::{Form, SectionText, SettingText, choice, section};
use crate::units::Size;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

section! {
    /// The NameNode audit log, which records one line per user operation and uses the same format
    /// as HDFS.
    pub struct Audit {
        /// Whether to write an audit log.
        pub enabled: bool = true,
        /// Directory for the audit log. A NameNode named `nn1` writes to `nn1-audit.log`. Other
        /// programs can safely rename or remove the file at any time.
        pub dir: PathBuf = "/var/log/hadal".into(),
        /// The log is rotated when it exceeds this size (`hdfs.audit.log.maxfilesize`).
        pub max_size: Size = Size(256 << 20),
        /// Number of rotated files to keep. Must be at least 1 (`hdfs.audit.log.maxbackupindex`).
        pub old_files: u32 = 20,
        /// What to do when the audit log cannot keep up with incoming calls. With `wait`, new calls
        /// block, as in HDFS. If the log makes no progress at all, the NameNode hands over to a
        /// healthy standby, or starts dropping lines after 10 seconds if there is none. With
        /// `drop`, lines are dropped at once. The next line written reports how many were lost.
        pub on_full: OnFull = OnFull::Wait,
        /// Whether audit lines and traces show the caller contexts that clients send, such as Hive
        /// query IDs. HDFS omits them by default, and an import keeps its setting.
        #[hadoop("hadoop.caller.context.enabled", Flag)]
        pub caller_context: bool = true,
        /// A caller context is truncated to this many characters, up to 4096.
        #[hadoop("hadoop.caller.context.max.size", UpTo(4096))]
        pub caller_context_max_size: usize = 128,
        /// A caller context's signature is omitted if it has more bytes than this, up to 4096.
        #[hadoop("hadoop.caller.context.signature.max.size", UpTo(4096))]
        pub caller_context_signature_max_size: usize = 40,
    }
}

choice! {
    /// What to do when the audit log cannot keep up with incoming calls.
    pub enum OnFull {
        /// Block new calls.
        Wait = "wait",
        /// Drop log lines.
        Drop = "drop",
    }
}
