//! Safe mode, in which the namespace is read-only and nothing is replicated or deleted until enough
//! blocks have been reported.

use crate::config::BlockConfig;
use alloc::format;
use alloc::string::String;
use hadal_proto::admin::MANUAL_SAFE_MODE;
use hadal_types::Tick;

/// The counts that determine when safe mode ends.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    /// COMPLETE blocks that have reached minimum replication.
    pub(crate) safe: u64,
    /// COMPLETE blocks.
    pub(crate) total: u64,
    /// Live DataNodes.
    pub(crate) live: u64,
}

impl Progress {
    /// Returns how many more blocks must be reported to reach the threshold.
    pub(crate) fn lacking(self, config: &BlockConfig) -> u64 {
        needed(self.total, config).saturating_sub(self.safe)
    }

    /// Returns whether every block is safe, and the fully replicated ones alone meet the threshold.
    pub(crate) fn is_complete(self, under_replicated: u64, config: &BlockConfig) -> bool {
        self.safe >= self.total
            && self.total.saturating_sub(under_replicated) >= needed(self.total, config)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// The image and edits are being loaded.
    Loading,
    /// Waiting for block reports. `reached` is when the threshold was met and the extension began.
    Startup {
        reached: Option<Tick>,
    },
    Off,
}

/// What a NameNode remembers about safe mode while it reloads its namespace.
#[derive(Clone, Copy, Debug)]
pub struct SafeModeHistory {
    manual: bool,
    has_started_before: bool,
    datanodes: Option<u64>,
}

/// The state of safe mode. The block counts are read from the partitions instead of being tracked
/// here, so edits and reports may arrive in any order.
#[derive(Debug)]
pub(crate) struct SafeMode {
    phase: Phase,
    manual: bool,
    /// Whether this process had finished startup before it reloaded the namespace.
    has_started_before: bool,
    /// Whether startup ends as soon as the thresholds are met.
    pub(super) skips_extension: bool,
    /// How many DataNodes are known to be running, from the active or from before a reload.
    pub(crate) expected_datanodes: Option<u64>,
    /// When a storage last sent its first report, if other live storages have yet to send theirs.
    pub(crate) last_arrival: Option<Tick>,
}

impl SafeMode {
    pub(crate) fn new() -> Self {
        Self {
            phase: Phase::Loading,
            manual: false,
            has_started_before: false,
            skips_extension: false,
            expected_datanodes: None,
            last_arrival: None,
        }
    }

    pub(crate) fn history(&self, responsive: u64, live: u64) -> SafeModeHistory {
        let datanodes = match self.phase {
            Phase::Off if 2 * responsive > live => Some(responsive),
            // If most DataNodes are silent, the fault is probably this NameNode's.
            Phase::Off => (live > 0).then_some(live),
            Phase::Loading | Phase::Startup { .. } => self.expected_datanodes,
        };
        SafeModeHistory {
            manual: self.manual,
            has_started_before: self.has_started_before || !self.is_startup(),
            datanodes,
        }
    }

    pub(crate) fn restore(&mut self, history: SafeModeHistory) {
        self.manual = history.manual;
        self.has_started_before = history.has_started_before;
        self.expected_datanodes = history.datanodes;
    }

    pub(crate) fn is_on(&self) -> bool {
        self.manual || self.phase != Phase::Off
    }

    /// Returns whether startup is still in progress, in which case many blocks may be unreported.
    pub(crate) fn is_startup(&self) -> bool {
        self.phase != Phase::Off
    }

    /// Returns whether safe mode is on and will end automatically, because it was not entered
    /// manually.
    pub(crate) fn ends_automatically(&self) -> bool {
        self.is_startup() && !self.manual
    }

    /// Returns whether the expected DataNodes have registered. Among thousands, a few may have
    /// failed in the meantime.
    pub(crate) fn has_expected_datanodes(&self, live: u64) -> bool {
        self.expected_datanodes
            .is_some_and(|count| live >= count - count / 1_000)
    }

    pub(crate) fn start(&mut self) {
        if self.phase == Phase::Loading {
            self.phase = Phase::Startup { reached: None };
        }
    }

    pub(crate) fn enter(&mut self) {
        self.manual = true;
    }

    pub(crate) fn leave(&mut self) {
        self.manual = false;
        self.phase = Phase::Off;
    }

    /// Returns when the extension ends, if it has started.
    pub(crate) fn deadline(&self, config: &BlockConfig) -> Option<Tick> {
        match self.phase {
            Phase::Startup { reached: Some(at) } => Some(self.extension_end(at, config)),
            _ => None,
        }
    }

    /// With three replicas, the threshold is `reached` while a tenth of the storages are still
    /// waiting for their turn to report. Replacing their replicas would take millions of needless
    /// copies, which in turn delay the reports. So the extension lasts while those keep arriving.
    fn extension_end(&self, reached: Tick, config: &BlockConfig) -> Tick {
        let start = self.last_arrival.map_or(reached, |it| it.max(reached));
        start.after_ms(config.safe_mode_extension_ms)
    }

    /// Updates the state from new counts. Returns `true` if startup has just finished.
    pub(crate) fn check(&mut self, now: Tick, progress: Progress, config: &BlockConfig) -> bool {
        let Phase::Startup { reached } = self.phase else {
            return false;
        };
        let met = progress.safe >= needed(progress.total, config)
            && progress.live >= config.safe_mode_min_datanodes;
        // Blocks that were missing before a reload did not stop writes then, and will not turn up.
        let is_restored = self.has_started_before && self.skips_extension;
        if !met && !is_restored {
            return false;
        }
        let since = *match &mut self.phase {
            Phase::Startup { reached } => reached.get_or_insert(now),
            _ => return false,
        };
        // As in HDFS, an empty namespace skips the extension.
        let immediately = self.skips_extension || (reached.is_none() && progress.total == 0);
        if immediately || now >= self.extension_end(since, config) {
            self.phase = Phase::Off;
            return true;
        }
        false
    }

    /// Returns the status message, using the HDFS wording. `examples` is text that lists some of
    /// the unreported blocks.
    pub(crate) fn message(
        &self,
        now: Tick,
        progress: Progress,
        config: &BlockConfig,
        examples: &str,
    ) -> String {
        if !self.is_on() {
            return String::new();
        }
        let Progress { safe, total, live } = progress;
        let threshold = config.safe_mode_threshold;
        let needed = needed(total, config);
        let mut text = if safe < needed {
            format!(
                "The reported blocks {safe} needs additional {} blocks to reach the threshold {threshold:.4} of total \
                 blocks {total}. ",
                needed - safe
            )
        } else {
            format!(
                "The reported blocks {safe} has reached the threshold {threshold:.4} of total blocks {total}. "
            )
        };
        let min = config.safe_mode_min_datanodes;
        if live < min {
            text += &format!(
                "The number of live datanodes {live} needs an additional {} live datanodes to reach the minimum \
                 number {min}. ",
                min - live
            );
        } else {
            text += &format!(
                "The number of live datanodes {live} has reached the minimum number {min}. "
            );
        }
        text += examples;
        if self.manual {
            text += MANUAL_SAFE_MODE;
            text += ". Use \"hadal dfsadmin -safemode leave\" to turn safe mode off.";
            return text;
        }
        match self.phase {
            Phase::Loading => {
                text += "Edits are still being read from the journal. Blocks will be counted once the latest committed edit has been applied."
            }
            Phase::Startup { reached: Some(at) } => {
                let end = self.extension_end(at, config);
                text += &format!(
                    "In safe mode extension. Safe mode will be turned off automatically in {} seconds.",
                    end.ms_since(now).div_ceil(1000)
                );
            }
            _ => {
                text += "Safe mode will be turned off automatically once the thresholds have been reached.";
            }
        }
        text
    }
}

/// Returns how many blocks must be safe, rounded down as in HDFS.
fn needed(total: u64, config: &BlockConfig) -> u64 {
    ((total as f64) * config.safe_mode_threshold) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(safe: u64, total: u64, live: u64) -> Progress {
        Progress { safe, total, live }
    }

    #[test]
    fn safe_mode_ends_only_after_threshold_and_extension() {
        let config = BlockConfig {
            safe_mode_min_datanodes: 2,
            ..BlockConfig::default()
        };
        let mut safe = SafeMode::new();
        let t = Tick::from_ms;
        assert!(
            !safe.check(t(0), progress(10, 10, 2), &config),
            "safe mode should not end while loading"
        );
        safe.start();
        assert!(!safe.check(t(0), progress(998, 1000, 2), &config));
        assert_eq!(safe.deadline(&config), None);
        assert!(!safe.check(t(5), progress(999, 1000, 1), &config));
        assert!(!safe.check(t(10), progress(999, 1000, 2), &config));
        assert_eq!(safe.deadline(&config), Some(t(30_010)));
        assert!(
            !safe.check(t(30_010), progress(998, 1000, 2), &config),
            "safe mode should not end after the count drops below the threshold again"
        );
        assert!(safe.check(t(30_010), progress(999, 1000, 2), &config));
        assert!(!safe.is_on());
    }

    #[test]
    fn empty_namespace_ends_startup_but_not_manual_safe_mode() {
        let config = BlockConfig::default();
        let mut safe = SafeMode::new();
        safe.start();
        safe.enter();
        assert!(safe.check(Tick(0), progress(0, 0, 0), &config));
        assert!(safe.is_on() && !safe.is_startup());
        safe.leave();
        assert!(!safe.is_on());
    }

    #[test]
    fn reload_keeps_manual_safe_mode_and_tolerates_missing_blocks() {
        let config = BlockConfig::default();
        for had_left in [false, true] {
            let (mut old, mut new) = (SafeMode::new(), SafeMode::new());
            if had_left {
                old.leave();
            }
            old.enter();
            new.restore(old.history(2, 3));
            new.start();
            assert_eq!(new.has_expected_datanodes(2), had_left);
            assert!(!new.check(Tick(0), progress(3, 10, 1), &config));
            new.skips_extension = true;
            assert_eq!(new.check(Tick(0), progress(6, 10, 2), &config), had_left);
            assert!(new.is_on() && !new.ends_automatically());
        }
    }

    #[test]
    fn message_matches_hdfs_wording() {
        let config = BlockConfig::default();
        let mut safe = SafeMode::new();
        safe.start();
        let text = safe.message(Tick(0), progress(390, 407, 3), &config, "");
        assert!(
            text.starts_with(
                "The reported blocks 390 needs additional 16 blocks to reach the threshold 0.9990 of total blocks 407. "
            ),
            "{text}"
        );
        assert!(text.contains("The number of live datanodes 3 has reached the minimum number 0."));
    }
}
