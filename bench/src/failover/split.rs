//! Breaks a failover down into phases, using the new active NameNode's log.

use anyhow::{Context, Result};
use std::time::{Duration, SystemTime};

/// The text that the new active NameNode logs when it starts serving. It appears between the
/// timestamp and the durations.
const SERVING_MARKER: &str = "active in epoch ";

/// The phases of a failover, as seen by the new active NameNode.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Split {
    /// When the NameNode started serving.
    pub(super) serving: SystemTime,
    /// Time from acquiring the lease until the journal was recovered.
    pub(super) claim: Duration,
    /// Time spent applying the recovered edits.
    pub(super) catch_up: Duration,
}

impl Split {
    /// Parses the last failover in `log`.
    pub(super) fn read(log: &str) -> Result<Self> {
        let line = log
            .lines()
            .rev()
            .find(|line| line.contains(SERVING_MARKER) && line.contains("catch-up "))
            .context("no failover timings found in the new active NameNode's log")?;
        let ms_after = |word: &str| -> Result<Duration> {
            let rest = line
                .split(word)
                .nth(1)
                .context("duration not found in the log line")?;
            let digits = rest.split(' ').next().unwrap_or_default();
            let ms = digits.parse().with_context(|| format!("`{digits}' ms"))?;
            Ok(Duration::from_millis(ms))
        };
        Ok(Self {
            serving: parse_timestamp(line)
                .context("the log line does not start with a timestamp")?,
            claim: ms_after(", claim ")?,
            catch_up: ms_after(", catch-up ")?,
        })
    }
}

/// Parses a log line's timestamp, such as `2026-11-21T12:45:16.123456Z`. The line may contain color
/// codes.
fn parse_timestamp(line: &str) -> Option<SystemTime> {
    let end = line.find('Z')?;
    let text = line.get(end.checked_sub(26)?..=end)?;
    Some(chrono::DateTime::parse_from_rfc3339(text).ok()?.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_last_failover_in_log() {
        let log = "\
\u{1b}[2m2026-11-21T12:45:10.000001Z\u{1b}[0m \u{1b}[32m INFO\u{1b}[0m active in epoch 3: lease with no known previous holder, claim 1 ms, catch-up 2 ms
\u{1b}[2m2026-11-21T12:45:16.123456Z\u{1b}[0m \u{1b}[32m INFO\u{1b}[0m active in epoch 4: lease 612 ms after another NameNode's last renewal, claim 13 ms, catch-up 40 ms
2026-11-21T12:45:17.000000Z  INFO active in epoch 4 from txid 9";
        let split = Split::read(log).unwrap();
        assert_eq!(split.claim, Duration::from_millis(13));
        assert_eq!(split.catch_up, Duration::from_millis(40));
        let since = split
            .serving
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap();
        assert_eq!(since.as_micros(), 1_795_265_116_123_456);
        assert!(Split::read("nothing of it").is_err());
    }
}
