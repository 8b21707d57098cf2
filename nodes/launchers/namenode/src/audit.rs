//! Writes a NameNode's audit log to disk on a dedicated thread.

use anyhow::{Context, Result};
use chrono::{Local, TimeZone};
use hadal_config::config::Audit;
use hadal_namenode::{AuditLog, AuditText};
use std::fs::{File, OpenOptions, create_dir_all, rename};
use std::io::{self, ErrorKind, Write as _};
use std::path::PathBuf;
use std::thread::JoinHandle;

/// Maximum number of events waiting to be written. A full queue takes a few megabytes.
const EVENTS_MAX: usize = 16 * 1024;

/// A running audit log writer. Dropping it flushes the remaining events.
pub(crate) struct AuditWriter {
    pub(crate) log: AuditLog,
    thread: Option<JoinHandle<()>>,
}

impl Drop for AuditWriter {
    fn drop(&mut self) {
        self.log.end();
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}

/// Starts the writer for NameNode `id`. Returns `None` if audit logging is disabled.
pub(crate) fn start(settings: &Audit, id: &str) -> Result<Option<AuditWriter>> {
    if !settings.enabled {
        return Ok(None);
    }
    let log = AuditLog::new(EVENTS_MAX, settings.on_full);
    let mut lines = AuditLines::new(log.clone(), settings, id);
    let thread = std::thread::Builder::new().name(format!("{id} audit"));
    let thread = thread.spawn(move || while lines.write_next() {});
    Ok(Some(AuditWriter {
        log,
        thread: Some(thread.context("cannot start the audit log thread")?),
    }))
}

/// Fails if NameNode `id` could not open its audit log.
pub fn check(settings: &Audit, id: &str) -> Result<()> {
    if settings.enabled {
        let files =
            AuditLines::new(AuditLog::new(EVENTS_MAX, settings.on_full), settings, id).files;
        let path = files.path.display();
        files
            .open()
            .with_context(|| format!("cannot write to {path} (see audit.dir)"))?;
    }
    Ok(())
}

/// Writes lines from an audit log's queue to its files.
pub struct AuditLines {
    log: AuditLog,
    files: Files,
    text: AuditText,
    timestamps: TimestampFormatter,
    /// Number of lines lost since the last successful write.
    missing: u64,
    is_failing: bool,
}

impl AuditLines {
    /// Creates a writer for the audit log of NameNode `id`.
    #[must_use]
    pub fn new(log: AuditLog, settings: &Audit, id: &str) -> Self {
        Self {
            log,
            files: Files {
                path: settings.dir.join(format!("{id}-audit.log")),
                bytes_max: settings.max_size.0,
                old_max: settings.old_files.max(1),
            },
            text: AuditText::default(),
            timestamps: TimestampFormatter::default(),
            missing: 0,
            is_failing: false,
        }
    }

    /// Waits for lines and writes them. Returns `false` once the log is closed. A full disk must
    /// not stop the NameNode, so lines that cannot be written are dropped, and the next successful
    /// write records how many were lost.
    pub fn write_next(&mut self) -> bool {
        let Some(dropped) = self.log.take(&mut self.text) else {
            if self.missing > 0 {
                let missing = self.missing;
                tracing::warn!("the last {missing} lines of the audit log were lost");
            }
            return false;
        };
        if self.text.count() == 0 {
            // An empty write blocks on a frozen file system, so even an idle standby detects the
            // freeze. Opening the file is not enough on recent kernels, and `write_all` would skip
            // the system call. Errors are ignored here and reported when writing an actual line
            // fails.
            drop(self.files.open().and_then(|(mut file, _)| file.write(&[])));
            return true;
        }
        for (at_ms, time) in self.text.times() {
            time.copy_from_slice(self.timestamps.text(at_ms));
        }
        match self.write() {
            Ok(()) => {
                if self.is_failing {
                    let missing = self.missing;
                    tracing::info!("audit logging has resumed; {missing} lines were lost");
                }
                (self.missing, self.is_failing) = (dropped, false);
            }
            Err(error) => {
                if !self.is_failing {
                    tracing::error!(
                        "cannot write to the audit log {}: {error}. Audit lines will be lost until this is fixed (set audit.dir to move the log, or audit.enabled = false to turn it off)",
                        self.files.path.display()
                    );
                }
                let lost = self.text.count() as u64;
                self.log.count_lost(lost);
                self.missing += lost + dropped;
                self.is_failing = true;
            }
        }
        true
    }

    fn write(&mut self) -> io::Result<()> {
        if self.missing == 0 {
            return self.files.append(&[self.text.text()]);
        }
        let (missing, first) = (self.missing, self.text.times().next());
        let time =
            String::from_utf8_lossy(self.timestamps.text(first.map_or(0, |(at_ms, _)| at_ms)));
        let warning = format!(
            "{time} WARN FSNamesystem.audit: {missing} lines are missing before this one\n"
        );
        self.files.append(&[warning.as_bytes(), self.text.text()])
    }
}

/// Formats timestamps the way log4j does. Caches the last one, because consecutive lines usually
/// fall within the same second.
struct TimestampFormatter {
    second: i64,
    text: [u8; 23],
}

impl Default for TimestampFormatter {
    fn default() -> Self {
        Self {
            second: i64::MIN,
            text: [b' '; 23],
        }
    }
}

impl TimestampFormatter {
    /// Formats milliseconds since the Unix epoch, for example as `2020-08-15 04:08:44,462`.
    fn text(&mut self, at_ms: u64) -> &[u8; 23] {
        let second = i64::try_from(at_ms / 1_000).unwrap_or(i64::MAX);
        if second != self.second {
            let time = Local.timestamp_opt(second, 0).earliest();
            let text = time.map(|time| time.format("%Y-%m-%d %H:%M:%S,").to_string());
            let text = text.unwrap_or_default();
            for (to, byte) in self.text.iter_mut().zip(text.bytes()) {
                *to = byte;
            }
            self.second = second;
        }
        let [.., hundreds, tens, ones] = &mut self.text;
        for (digit, unit) in [(hundreds, 100), (tens, 10), (ones, 1)] {
            *digit = b'0' + (at_ms / unit % 10) as u8;
        }
        &self.text
    }
}

/// The current log file and its rotated predecessors, which have the suffixes `.1`, `.2` and so on.
struct Files {
    path: PathBuf,
    /// The file is rotated when it would exceed this size.
    bytes_max: u64,
    old_max: u32,
}

impl Files {
    /// Appends complete lines, either all of them or none. Reopens the file on every call, so that
    /// tools such as `logrotate` can rename or remove it.
    fn append(&self, parts: &[&[u8]]) -> io::Result<()> {
        let (mut file, mut length) = self.open()?;
        let additional: usize = parts.iter().map(|lines| lines.len()).sum();
        if length > 0 && length + additional as u64 > self.bytes_max {
            self.rotate()?;
            (file, length) = self.open()?;
        }
        let written = parts.iter().try_for_each(|lines| file.write_all(lines));
        written.inspect_err(|_| {
            // Roll back a partial line, which would corrupt the next one.
            drop(file.set_len(length));
        })
    }

    fn open(&self) -> io::Result<(File, u64)> {
        let mut options = OpenOptions::new();
        options.append(true).create(true);
        let file = match (options.open(&self.path), self.path.parent()) {
            (Err(error), Some(dir)) if error.kind() == ErrorKind::NotFound => {
                create_dir_all(dir)?;
                options.open(&self.path)?
            }
            (opened, _) => opened?,
        };
        let length = file.metadata()?.len();
        Ok((file, length))
    }

    fn rotate(&self) -> io::Result<()> {
        for number in (0..self.old_max).rev() {
            match rename(self.rotated_path(number), self.rotated_path(number + 1)) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                renamed => renamed?,
            }
        }
        Ok(())
    }

    /// Returns the path of the file that is `number` rotations old.
    fn rotated_path(&self, number: u32) -> PathBuf {
        let mut path = self.path.clone().into_os_string();
        if number > 0 {
            path.push(format!(".{number}"));
        }
        path.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_config::config::OnFull;
    use hadal_namenode::{CallLog, CallNotes, ClientPeer};
    use hadal_proto::client::{ClientCall, Reply, Request, Response};
    use hadal_shard::ShardClock;
    use hadal_types::{CallId, ClientId, Principal, Role, TxId};
    use std::fs::{read_to_string, remove_file, write};

    fn files(dir: &tempfile::TempDir) -> Files {
        Files {
            path: dir.path().join("logs/nn1-audit.log"),
            bytes_max: 10,
            old_max: 2,
        }
    }

    /// Guarantee: the audit log uses bounded disk space, and external tools may rotate it.
    #[test]
    fn files_are_rotated_by_size_and_the_oldest_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let files = files(&dir);
        for line in [
            "one\n",
            "two\n",
            "three\n",
            "four\n",
            "five, long\n",
            "six\n",
        ] {
            files.append(&[line.as_bytes()]).unwrap();
        }
        let read = |number| read_to_string(files.rotated_path(number)).unwrap();
        assert_eq!(read(0), "six\n");
        assert_eq!(read(1), "five, long\n");
        assert_eq!(read(2), "four\n");
        assert!(!files.rotated_path(3).exists());
    }

    #[test]
    fn removed_file_is_recreated() {
        let dir = tempfile::tempdir().unwrap();
        let files = files(&dir);
        files.append(&[b"one\n"]).unwrap();
        remove_file(&files.path).unwrap();
        files.append(&[b"two\n"]).unwrap();
        assert_eq!(read_to_string(&files.path).unwrap(), "two\n");
    }

    /// Records a completed call in the log.
    fn record_call(log: &AuditLog) {
        let (clock, address) = (ShardClock::new(), [127, 0, 0, 1].into());
        let ann = Principal {
            role: Role::Client,
            name: "ann".into(),
        };
        let call = ClientCall {
            client: ClientId(1),
            call: CallId(1),
            seen: TxId(0),
            from_standby: false,
            proxied: None,
            request: Request::GetFileInfo { path: "/a".into() },
            trace: None,
            context: None,
            supports_encryption: true,
        };
        let mut notes = CallNotes::new(&clock, &ClientPeer::new(ann, address), &call).unwrap();
        let outcome = Ok(Reply {
            txid: TxId(1),
            response: Response::Flag { value: true },
        });
        CallLog::new(0, Some(log.clone()), None).answered(&clock, &mut notes, &outcome);
    }

    /// Guarantee: if audit lines cannot be written, the NameNode keeps running, and the next line
    /// says how many are missing.
    #[test]
    fn next_write_reports_the_number_of_lost_lines() {
        let dir = tempfile::tempdir().unwrap();
        let settings = Audit {
            dir: dir.path().join("logs"),
            ..Audit::default()
        };
        write(&settings.dir, "a file where the directory should be").unwrap();
        let log = AuditLog::new(1, OnFull::Wait);
        let mut lines = AuditLines::new(log.clone(), &settings, "nn1");
        for _ in 0..2 {
            record_call(&log);
            assert!(lines.write_next());
        }
        assert_eq!(log.lost(), 2);
        remove_file(&settings.dir).unwrap();
        record_call(&log);
        assert!(lines.write_next());
        let written = read_to_string(settings.dir.join("nn1-audit.log")).unwrap();
        let [missing, third] = written.lines().collect::<Vec<_>>()[..] else {
            panic!("{written}");
        };
        assert!(missing.ends_with("WARN FSNamesystem.audit: 2 lines are missing before this one"));
        assert!(third.contains("cmd=getfileinfo\tsrc=/a\t"), "{third}");
    }

    #[test]
    fn timestamps_match_the_log4j_format() {
        let mut timestamps = TimestampFormatter::default();
        let at = Local.with_ymd_and_hms(2020, 8, 15, 4, 8, 44).unwrap();
        let at_ms = u64::try_from(at.timestamp_millis()).unwrap();
        assert_eq!(timestamps.text(at_ms + 462), b"2020-08-15 04:08:44,462");
        assert_eq!(timestamps.text(at_ms + 1_007), b"2020-08-15 04:08:45,007");
    }
}
