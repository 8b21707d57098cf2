//! Finds out whether the edit log has changes that an image lacks.
//!
//! A segment is named `edits_<first>-<last>` or `edits_inprogress_<first>`. It starts with the
//! layout version and flags, 4 bytes each. An edit consists of an opcode (1 byte), the length of
//! the rest (4), the txid (8), a body, and a CRC32 of all these (4). Numbers are big-endian.
//! Preallocated space is filled with 0xff.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::ops::RangeInclusive;
use std::path::PathBuf;

use crate::error::{IoContext, invalid};
use crate::files::{append_exact, list, read_u32};
use crate::storage::StorageDir;
use crate::{Error, Result};

const HEADER_LEN: usize = 8;
const PADDING: u8 = 0xff;
/// By default, HDFS limits an edit to 50 MiB.
const EDIT_LEN: RangeInclusive<u32> = 12..=(256 << 20);
const SEGMENT_OPCODES: RangeInclusive<u8> = 23..=24;
/// Delegation tokens and their keys are not imported, and an idle NameNode rotates the keys.
const TOKEN_OPCODES: RangeInclusive<u8> = 18..=21;
const TIMES_OPCODE: u8 = 13;
const TRUNCATE_OPCODE: u8 = 46;
/// Creating or closing a file, and creating a directory. An inode ID precedes the path.
const INODE_ID_OPCODES: [u8; 3] = [0, 9, 3];
/// Changes to ACLs and extended attributes are delimited messages whose first field is the path.
const PROTOBUF_OPCODES: [u8; 3] = [40, 43, 44];

/// What the edit log holds after a given txid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EditsSummary {
    /// The highest txid, or the given one if nothing follows it.
    pub last_txid: u64,
    /// The last edit that changed the namespace. An unreadable edit in an open segment counts too.
    pub last_change: Option<u64>,
    /// The start of the first gap in the log. The missing edits may have changed anything.
    pub first_missing: Option<u64>,
}

/// Scans the edits after txid `after` in the directories of a NameNode or JournalNode.
///
/// The scan runs backward and stops at the last change, so `after` may be 0 even for a long log.
/// Gaps before that change are not reported.
pub fn scan<'a>(
    dirs: impl IntoIterator<Item = &'a StorageDir>,
    after: u64,
) -> Result<EditsSummary> {
    let mut segments = Vec::new();
    for dir in dirs {
        let files = list(&dir.current(), "edits_")?.into_iter();
        segments.extend(files.filter_map(|(range, path)| Segment::new(&range, path)));
    }
    segments.sort_by_key(|segment| segment.first);

    // Nothing up to this txid can affect the result.
    let mut floor = after;
    let mut ranges = Vec::new();
    for segment in segments.iter().rev() {
        if segment.last.is_none_or(|last| last > floor) {
            let summary = segment.read(|_, _, _| {})?;
            floor = floor.max(summary.last_change.unwrap_or(0));
            ranges.push((segment.first, summary.last_txid));
        }
    }

    let mut summary = EditsSummary {
        last_txid: floor,
        last_change: (floor > after).then_some(floor),
        first_missing: None,
    };
    for (first, last) in ranges.into_iter().rev() {
        if first - 1 > summary.last_txid {
            summary.first_missing.get_or_insert(summary.last_txid + 1);
        }
        summary.last_txid = summary.last_txid.max(last);
    }
    Ok(summary)
}

/// Returns those of `paths` that an edit after txid `after` names, in the storage directories `roots`
/// of a running cluster. A rename names only its source, and reads do not count.
pub fn mentioned<'a>(
    roots: &[PathBuf],
    after: u64,
    paths: &BTreeSet<&'a str>,
) -> Result<BTreeSet<&'a str>> {
    let mut found = BTreeSet::new();
    if !paths.is_empty() {
        visit_live(roots, after, |_, opcode, body| {
            found.extend(path_of(opcode, body).and_then(|it| paths.get(it).copied()));
        })?;
    }
    Ok(found)
}

/// An edit that truncated a file in the middle of a block.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Truncation {
    /// Orders the truncations.
    pub txid: u64,
    /// The file's path at that time.
    pub path: String,
    /// The ID of the shortened block. It is a new one if a snapshot needed the original.
    pub block: i64,
}

/// Returns the truncations after txid `after`, in the storage directories of a running cluster.
pub fn truncations(roots: &[PathBuf], after: u64) -> Result<BTreeSet<Truncation>> {
    let mut found = BTreeSet::new();
    visit_live(roots, after, |txid, opcode, body| {
        if opcode == TRUNCATE_OPCODE {
            found.extend(truncation(txid, body));
        }
    })?;
    Ok(found)
}

fn truncation(txid: u64, body: &[u8]) -> Option<Truncation> {
    let (path, rest) = split_string(body)?;
    let (_client, rest) = split_string(rest)?;
    let (_host, rest) = split_string(rest)?;
    // The new length and the time precede a list of blocks, which is empty at a block boundary.
    let id = rest.get(16..)?.strip_prefix(&[1])?.first_chunk()?;
    Some(Truncation {
        txid,
        path: String::from_utf8_lossy(path).into(),
        block: i64::from_be_bytes(*id),
    })
}

/// Visits the edits after txid `after` in any order, some of them repeatedly.
fn visit_live(roots: &[PathBuf], after: u64, mut visit: impl FnMut(u64, u8, &[u8])) -> Result<()> {
    for root in roots {
        let mut attempt = || -> Result<()> {
            let files = list(&root.join("current"), "edits_")?.into_iter();
            let segments = files.filter_map(|(range, path)| Segment::new(&range, path));
            // The open segment is listed last. Read it first, before HDFS renames it.
            for segment in segments
                .rev()
                .filter(|it| it.last.is_none_or(|last| last > after))
            {
                segment.read(|txid, opcode, body| {
                    if txid > after {
                        visit(txid, opcode, body);
                    }
                })?;
            }
            Ok(())
        };
        // HDFS may have renamed or purged a segment since it was listed.
        attempt().or_else(|_| attempt())?;
    }
    Ok(())
}

/// Returns the first field of an edit that can be a path.
fn path_of(opcode: u8, mut body: &[u8]) -> Option<&str> {
    match opcode {
        // A read sets the access time, and gives -1 as the modification time before it.
        TIMES_OPCODE if body.last_chunk::<16>()?.starts_with(&[0xff; 8]) => return None,
        _ if PROTOBUF_OPCODES.contains(&opcode) => {
            prost::decode_length_delimiter(&mut body).ok()?;
            body = body.get(1..)?;
            let len = prost::decode_length_delimiter(&mut body).ok()?;
            return str::from_utf8(body.get(..len)?).ok();
        }
        _ if INODE_ID_OPCODES.contains(&opcode) => body = body.get(8..)?,
        _ => {}
    }
    str::from_utf8(split_string(body)?.0).ok()
}

fn split_string(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(usize::from(u16::from_be_bytes(*len)))
}

struct Segment {
    path: PathBuf,
    /// From 1 to `i64::MAX`.
    first: u64,
    /// `None` while the segment is open.
    last: Option<u64>,
}

impl Segment {
    /// Returns `None` for files that HDFS has set aside with a suffix, such as `.empty`.
    fn new(range: &str, path: PathBuf) -> Option<Self> {
        let txid = |text: &str| {
            text.parse::<u64>()
                .ok()
                .filter(|txid| txid.cast_signed() > 0)
        };
        if let Some(first) = range.strip_prefix("inprogress_") {
            return Some(Self {
                path,
                first: txid(first)?,
                last: None,
            });
        }
        let (first, last) = range.split_once('-')?;
        Some(Self {
            path,
            first: txid(first)?,
            last: Some(txid(last)?),
        })
    }

    /// Calls `visit` with the txid, the opcode and the body of each edit.
    fn read(&self, visit: impl FnMut(u64, u8, &[u8])) -> Result<EditsSummary> {
        let file = File::open(&self.path).context("open", &self.path)?;
        let mut summary = EditsSummary {
            last_txid: self.first - 1,
            ..EditsSummary::default()
        };
        let result = read_edits(BufReader::new(file), &mut summary, visit);
        let end = summary.last_txid;
        let damaged = |problem: String| Error::damaged(&self.path, problem);
        match (result, self.last) {
            (Err(error), _) if error.raw_os_error().is_some() => {
                Err(error).context("read", &self.path)
            }
            // The edit is being written, was torn by a crash, or is damaged. Assume the worst.
            (Err(_), None) => Ok(EditsSummary {
                last_change: Some(end + 1),
                ..summary
            }),
            (Err(error), Some(_)) => Err(damaged(format!("edit {}: {error}", end + 1))),
            (Ok(()), Some(last)) if last != end => Err(damaged(format!("it ends at txid {end}"))),
            (Ok(()), _) => Ok(summary),
        }
    }
}

fn read_edits(
    mut input: impl BufRead,
    summary: &mut EditsSummary,
    mut visit: impl FnMut(u64, u8, &[u8]),
) -> io::Result<()> {
    let mut rest = Vec::new();
    if !input.fill_buf()?.is_empty() {
        append_exact(&mut input, HEADER_LEN, &mut rest)?;
    }
    while let Some(&opcode) = input.fill_buf()?.first() {
        if opcode == PADDING {
            return check_padding(input);
        }
        input.consume(1);
        let len = read_u32(&mut input)?;
        if !EDIT_LEN.contains(&len) {
            return Err(invalid(format!("invalid length {len}")));
        }
        rest.clear();
        append_exact(&mut input, len as usize - 4, &mut rest)?;

        let mut crc = crc32fast::Hasher::new();
        crc.update(&[opcode]);
        crc.update(&len.to_be_bytes());
        crc.update(&rest);
        if crc.finalize() != read_u32(&mut input)? {
            return Err(invalid("checksum mismatch"));
        }
        let txid = summary.last_txid + 1;
        if !rest.starts_with(&txid.to_be_bytes()) {
            return Err(invalid("txid out of sequence"));
        }
        summary.last_txid = txid;
        visit(txid, opcode, &rest[8..]);
        if !SEGMENT_OPCODES.contains(&opcode) && !TOKEN_OPCODES.contains(&opcode) {
            summary.last_change = Some(txid);
        }
    }
    Ok(())
}

/// A damaged opcode must not hide the edits that follow it.
fn check_padding(input: impl BufRead) -> io::Result<()> {
    for byte in input.bytes() {
        if !matches!(byte?, 0 | PADDING) {
            return Err(invalid("data after the end marker"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::storage::JournalDir;
    use crate::testing::unpack;

    fn segment_name(first: u64, last: u64) -> String {
        format!("edits_{first:019}-{last:019}")
    }

    #[test]
    fn truncated_blocks_are_found() {
        for name in ["a", "a-2.7.7"] {
            let sample = unpack(name);
            let roots = [sample.path().join("nn")];
            let found = truncations(&roots, 0).unwrap().pop_last().unwrap();
            assert_eq!(
                (&*found.path, found.block),
                ("/changed/truncated", 1_073_741_889)
            );
            assert!(truncations(&roots, found.txid).unwrap().is_empty());
        }
    }

    #[test]
    fn changes_and_gaps_are_found() {
        let sample = unpack("b");
        let journal = JournalDir::open(&sample.path().join("jn/sample")).unwrap();
        let idle = EditsSummary {
            last_txid: 302,
            ..EditsSummary::default()
        };
        assert_eq!(journal.edits_after(280).unwrap(), idle);
        assert_eq!(journal.edits_after(0).unwrap().last_change, Some(279));

        fs::remove_file(journal.dir.current().join(segment_name(283, 284))).unwrap();
        assert_eq!(journal.edits_after(280).unwrap().first_missing, Some(283));
        assert_eq!(journal.edits_after(284).unwrap(), idle);
    }

    #[test]
    fn damage_never_passes_for_an_idle_log() {
        let sample = unpack("b");
        let journal = JournalDir::open(&sample.path().join("jn/sample")).unwrap();
        let closed = journal.dir.current().join(segment_name(301, 302));
        let open = closed.with_file_name("edits_inprogress_0000000000000000301");
        let original = fs::read(&closed).unwrap();
        for offset in HEADER_LEN..original.len() {
            let mut bytes = original.clone();
            bytes[offset] = if bytes[offset] == PADDING { 0 } else { PADDING };
            fs::write(&closed, bytes).unwrap();
            assert!(matches!(
                journal.edits_after(300),
                Err(Error::Damaged { .. })
            ));
            fs::rename(&closed, &open).unwrap();
            assert!(journal.edits_after(300).unwrap().last_change.is_some());
            fs::remove_file(&open).unwrap();
        }
        for intact in [Vec::new(), [original, vec![PADDING; 100]].concat()] {
            fs::write(&open, intact).unwrap();
            assert_eq!(journal.edits_after(300).unwrap().last_change, None);
        }
    }
}
