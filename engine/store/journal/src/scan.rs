//! Scans a segment from start to end.

use crate::header::{HEADER_LEN, SegmentHeader};
use crate::records::{Parsed, chain_framed, parse};
use crate::recovery::{End, Facts, Stop};
use crate::{Digest, JournalError};
use hadal_env::{ALIGN, Disk, DiskError, File};
use hadal_types::{Epoch, FormatRange, TxId};

/// Bytes per read.
const READ_LEN: usize = 256 << 10;
/// Bytes per write when zeroing.
const ZERO_LEN: usize = 1 << 20;
/// The distance between index entries, in bytes.
const INDEX_STRIDE: u64 = 64 << 10;
/// The sector size. Sector writes are atomic across a crash.
const SECTOR: u64 = 512;
/// The maximum size of one growth step.
pub(crate) const GROWTH_MAX: u64 = 16 << 20;
const HEADER: u64 = HEADER_LEN as u64;
const BLOCK: u64 = ALIGN as u64;

/// A record's position and the digest of all preceding records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Entry {
    pub(crate) txid: TxId,
    pub(crate) offset: u64,
    pub(crate) digest: Digest,
}

impl Entry {
    /// Returns the position of a segment's first record.
    pub(crate) fn first_of(header: &SegmentHeader) -> Self {
        Self {
            txid: header.first,
            offset: HEADER,
            digest: header.digest_before,
        }
    }
}

/// A sparse, ordered index of the record positions in a segment. The first entry is the position of
/// the first record.
#[derive(Clone, Default, Debug)]
pub(crate) struct Index {
    entries: Vec<Entry>,
    /// The position where the last read ended, which is where the next one is likely to start.
    pub(crate) hint: Option<Entry>,
}

impl Index {
    pub(crate) fn starting(header: &SegmentHeader) -> Self {
        Self {
            entries: vec![Entry::first_of(header)],
            hint: None,
        }
    }

    /// Adds a record's position to the index if it is far enough past the previous entry.
    pub(crate) fn note(&mut self, entry: Entry) {
        if self
            .entries
            .last()
            .is_some_and(|last| entry.offset >= last.offset + INDEX_STRIDE)
        {
            self.entries.push(entry);
        }
    }

    /// Returns the nearest known position at or before record `txid`.
    pub(crate) fn nearest(&self, txid: TxId) -> Option<Entry> {
        let after = self.entries.partition_point(|entry| entry.txid <= txid);
        let entry = *self.entries.get(after.checked_sub(1)?)?;
        match self.hint {
            Some(hint) if hint.txid <= txid && hint.txid > entry.txid => Some(hint),
            _ => Some(entry),
        }
    }

    /// Removes the entries after `txid`.
    pub(crate) fn cut(&mut self, txid: TxId) {
        self.entries.retain(|entry| entry.txid <= txid);
        self.hint = None;
    }
}

/// The result of a scan.
pub(crate) struct Scanned {
    pub(crate) header: Option<SegmentHeader>,
    pub(crate) last: Option<TxId>,
    pub(crate) end: End,
    pub(crate) epochs: Option<(Epoch, Epoch)>,
    pub(crate) digest: Option<Digest>,
    /// The offset just past the last readable record.
    pub(crate) offset: u64,
    /// The offset just past the last nonzero byte.
    pub(crate) data_end: u64,
    /// See [`Facts::length_legal`].
    pub(crate) length_legal: bool,
    pub(crate) index: Index,
}

impl Scanned {
    /// See [`crate::SegmentInfo::doubtful_bytes`].
    pub(crate) fn doubtful_bytes(&self) -> Option<u64> {
        let known = self.header.is_some() && self.length_legal;
        (known && matches!(self.end, End::Doubtful(_))).then(|| self.data_end - HEADER)
    }
}

/// A forward-moving window over a file.
pub(crate) struct Stream<'a, D: Disk> {
    disk: &'a D,
    file: &'a D::File,
    window: Vec<u8>,
    /// The number of bytes in the window that have been consumed.
    at: usize,
    /// File offset of the next read.
    next: u64,
    at_eof: bool,
}

impl<'a, D: Disk> Stream<'a, D> {
    /// Creates a stream that starts at `offset`, which does not need to be aligned.
    pub(crate) async fn at(disk: &'a D, file: &'a D::File, offset: u64) -> Result<Self, DiskError> {
        let next = offset / BLOCK * BLOCK;
        let mut stream = Self {
            disk,
            file,
            window: Vec::new(),
            at: 0,
            next,
            at_eof: false,
        };
        let skip =
            usize::try_from(offset - next).expect("an offset within a block fits in a usize");
        stream.fill(skip).await?;
        stream.at = skip.min(stream.window.len());
        Ok(stream)
    }

    /// Returns the buffered bytes from the current position onward.
    pub(crate) fn rest(&self) -> &[u8] {
        &self.window[self.at..]
    }

    /// Returns the file offset of the current position.
    pub(crate) fn offset(&self) -> u64 {
        self.next - (self.window.len() - self.at) as u64
    }

    pub(crate) fn consume(&mut self, bytes: usize) {
        self.at += bytes;
        assert!(
            self.at <= self.window.len(),
            "consumed more bytes than were read"
        );
    }

    /// Consumes the record at `position`, which has `length` bytes, and returns the next position.
    pub(crate) fn advance(&mut self, position: Entry, length: usize) -> Entry {
        let digest = chain_framed(&position.digest, &self.rest()[..length]);
        self.consume(length);
        Entry {
            txid: position.txid.next(),
            offset: self.offset(),
            digest,
        }
    }

    /// Reads until at least `bytes` bytes are buffered. Returns false if the file ends first.
    pub(crate) async fn fill(&mut self, bytes: usize) -> Result<bool, DiskError> {
        while self.rest().len() < bytes && !self.at_eof {
            self.window.drain(..self.at);
            self.at = 0;
            let buf = self.disk.buf(READ_LEN).await;
            let (read, buf) = self.file.read_at(buf, 0..READ_LEN, self.next).await;
            let read = read?;
            self.window.extend_from_slice(&buf.as_ref()[..read]);
            self.next += read as u64;
            self.at_eof = read < READ_LEN;
        }
        Ok(self.rest().len() >= bytes)
    }

    /// Reads to the end of the file. Returns the offset of the first nonzero byte and the offset
    /// just past the last one.
    async fn find_non_zero_range(&mut self) -> Result<Option<(u64, u64)>, DiskError> {
        let mut found: Option<(u64, u64)> = None;
        loop {
            let (base, rest) = (self.offset(), self.rest());
            if let Some((first, last)) = non_zero_span(rest) {
                let start = found.map_or(base + first as u64, |(start, _)| start);
                found = Some((start, base + last as u64 + 1));
            }
            self.consume(self.rest().len());
            if !self.fill(1).await? {
                return Ok(found);
            }
        }
    }
}

/// Returns the indexes of the first and last nonzero bytes. Most of a segment is preallocated
/// zeros, so they are skipped a chunk at a time.
fn non_zero_span(bytes: &[u8]) -> Option<(usize, usize)> {
    const PIECE: usize = 256;
    const ZEROS: [u8; PIECE] = [0; PIECE];
    let is_zero = |piece: &[u8]| *piece == ZEROS[..piece.len()];
    let piece_index = bytes.chunks(PIECE).position(|piece| !is_zero(piece))?;
    let skipped = piece_index * PIECE;
    let first = skipped + bytes[skipped..].iter().position(|&byte| byte != 0)?;
    let tail = bytes
        .rchunks(PIECE)
        .take_while(|piece| is_zero(piece))
        .map(<[u8]>::len)
        .sum::<usize>();
    let last = bytes[..bytes.len() - tail]
        .iter()
        .rposition(|&byte| byte != 0)?;
    Some((first, last))
}

/// Returns whether a file that starts out `initial` bytes long can reach `length` through growth
/// steps.
fn length_legal(length: u64, initial: u64) -> bool {
    let mut step = initial;
    if initial <= HEADER {
        return false;
    }
    while step < length {
        step = next_growth_length(step);
    }
    step == length
}

/// Returns the file length after the next growth step.
pub(crate) fn next_growth_length(length: u64) -> u64 {
    length + (length - HEADER).min(GROWTH_MAX)
}

/// Reads a segment's header. Returns `None` if it is corrupt or belongs to another segment.
pub(crate) async fn read_header<D: Disk>(
    disk: &D,
    file: &D::File,
    first: TxId,
    namespace_id: u64,
) -> Result<Option<SegmentHeader>, JournalError> {
    let buf = disk.buf(HEADER_LEN).await;
    let (read, buf) = file.read_at(buf, 0..HEADER_LEN, 0).await;
    let Some(header) =
        SegmentHeader::decode(&buf.as_ref()[..read?]).filter(|header| header.first == first)
    else {
        return Ok(None);
    };
    if !FormatRange::KNOWN.contains(header.version) {
        return Err(JournalError::UnknownVersion {
            first,
            found: header.version,
            readable: FormatRange::KNOWN,
        });
    }
    if header.namespace_id != namespace_id {
        return Err(JournalError::OtherNamespace {
            first,
            found: header.namespace_id,
            expected: namespace_id,
        });
    }
    Ok(Some(header))
}

/// Scans a segment. `first` is the first txid in its file name. `name_last` is the last txid in the
/// name, which only finalized segments have.
pub(crate) async fn scan<D: Disk>(
    disk: &D,
    file: &D::File,
    first: TxId,
    name_last: Option<TxId>,
    namespace_id: u64,
    committed: TxId,
) -> Result<Scanned, JournalError> {
    let length = file.length().await?;
    let header = read_header(disk, file, first, namespace_id).await?;
    let mut stream = Stream::at(disk, file, HEADER).await?;
    let mut next = first;
    let mut epochs: Option<(Epoch, Epoch)> = None;
    let mut digest = header.map(|header| header.digest_before);
    let mut index = header.as_ref().map(Index::starting).unwrap_or_default();
    let mut offset = HEADER.min(length);
    let mut zero_head = false;
    let complete = |next: TxId| name_last.is_some_and(|last| next > last);
    let mut stop = loop {
        let (Some(running), false) = (digest, complete(next)) else {
            break Stop::Zeros;
        };
        match parse(stream.rest()) {
            Parsed::Short(bytes) => {
                if stream.fill(bytes).await? {
                    continue;
                }
                break if stream.rest().iter().all(|&b| b == 0) {
                    Stop::Zeros
                } else {
                    Stop::Bad
                };
            }
            Parsed::Zero => {
                zero_head = true;
                break Stop::Hole;
            }
            Parsed::TooLong(_) | Parsed::Bad => break Stop::Bad,
            Parsed::Record(record) => {
                if record.txid != next || epochs.is_some_and(|(_, high)| record.epoch < high) {
                    break Stop::OutOfSequence;
                }
                digest = Some(chain_framed(&running, &stream.rest()[..record.length]));
                epochs = Some((epochs.map_or(record.epoch, |(low, _)| low), record.epoch));
                stream.consume(record.length);
                next = next.next();
                offset = stream.offset();
                index.note(Entry {
                    txid: next,
                    offset,
                    digest: digest.expect("the digest was just computed"),
                });
            }
        }
    };
    let after = stream.find_non_zero_range().await?;
    if zero_head {
        stop = match after {
            None => Stop::Zeros,
            Some((start, _)) if start / SECTOR > offset / SECTOR => Stop::Hole,
            Some(_) => Stop::Bad,
        };
    }
    let facts = Facts {
        finalized: name_last.is_some(),
        header_good: header.is_some(),
        empty: next == first && after.is_none(),
        stop,
        length_legal: match &header {
            Some(header) => length_legal(length, header.initial_length),
            None => length >= HEADER + BLOCK && length.is_multiple_of(BLOCK),
        },
        complete: header.is_some() && complete(next),
        committed: next <= committed,
    };
    Ok(Scanned {
        header,
        last: (next > first).then(|| TxId(next.0 - 1)),
        end: facts.decide(next),
        epochs,
        digest,
        offset,
        data_end: after.map_or(offset, |(_, end)| end),
        length_legal: facts.length_legal,
        index,
    })
}

/// Zeroes `from..to` in a file that was opened with `O_DIRECT` and `O_DSYNC`. The rest of the block
/// containing `from` is zeroed first. If a crash interrupts the operation, any remaining data is
/// therefore still preceded by a hole.
pub(crate) async fn zero<D: Disk>(
    disk: &D,
    file: &D::File,
    from: u64,
    to: u64,
) -> Result<(), DiskError> {
    if from >= to {
        return Ok(());
    }
    let block = from / BLOCK * BLOCK;
    let mut at = block;
    if from > block {
        let buf = disk.buf(ALIGN).await;
        let (read, mut buf) = file.read_at(buf, 0..ALIGN, block).await;
        let keep = usize::try_from(from - block)
            .expect("an offset within a block fits in a usize")
            .min(read?);
        buf.as_mut()[keep..ALIGN].fill(0);
        file.write_at(buf, 0..ALIGN, block).await.0?;
        at = block + BLOCK;
    }
    let end = to.next_multiple_of(BLOCK);
    while at < end {
        let bytes = usize::try_from((end - at).min(ZERO_LEN as u64))
            .expect("the length is at most ZERO_LEN");
        let mut buf = disk.buf(bytes).await;
        buf.as_mut()[..bytes].fill(0);
        file.write_at(buf, 0..bytes, at).await.0?;
        at += bytes as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_zero_span_is_found_at_any_offset() {
        let mut bytes = vec![0u8; 1500];
        assert_eq!(non_zero_span(&bytes), None);
        assert_eq!(non_zero_span(&[]), None);
        for at in [0, 1, 255, 256, 700, 1499] {
            bytes[at] = 7;
            assert_eq!(non_zero_span(&bytes), Some((at, at)));
            bytes[900] = 1;
            assert_eq!(non_zero_span(&bytes), Some((at.min(900), at.max(900))));
            bytes.fill(0);
        }
    }

    #[test]
    fn only_growth_steps_are_legal_lengths() {
        let initial = HEADER + (1 << 20);
        let mut length = initial;
        for _ in 0..20 {
            assert!(length_legal(length, initial));
            assert!(!length_legal(length - BLOCK, initial) && !length_legal(length + 1, initial));
            length = next_growth_length(length);
        }
        assert_eq!(next_growth_length(initial), HEADER + (2 << 20));
        assert!(!length_legal(0, 0) && !length_legal(HEADER + 1, HEADER));
    }
}
