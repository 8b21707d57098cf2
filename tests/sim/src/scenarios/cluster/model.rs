//! A client's model of its own directory, which no other client modifies.
//!
//! Names are never reused, and once an operation on an entry has an unknown outcome, the client
//! never touches that entry again. Each entry can therefore be checked on its own, without
//! searching through combinations of outcomes. An entry must exist under exactly one of its
//! possible names. An entry that is marked as possibly absent is also allowed to be missing.

use super::durability::{FinalFault, Witness};
use crate::rng::scramble;
use crate::world::Handle;
use hadal_proto::client::FileStatus;
use std::collections::BTreeMap;
use std::fmt::Debug;

/// Generates file contents. Each eight-byte word is derived from the file's number and the word's
/// position.
pub(super) fn content(file: u64, from: u64, length: u64) -> Vec<u8> {
    let skip = (from % 8) as usize;
    let total_len = skip + length as usize;
    let mut bytes = Vec::with_capacity(total_len + 8);
    let mut word = from / 8;
    while bytes.len() < total_len {
        bytes.extend_from_slice(&scramble(file ^ scramble(word)).to_le_bytes());
        word += 1;
    }
    bytes.truncate(total_len);
    bytes.drain(..skip);
    bytes
}

/// A range of [`content`].
#[derive(Clone, Copy, Debug)]
struct Run {
    number: u64,
    from: u64,
    length: u64,
}

/// A truncate or concat that the client has not yet seen finish.
#[derive(Clone, Copy, Debug)]
struct Resize {
    /// The length after a truncate, or before a concat. The longer of the two lengths is
    /// [`File::written`].
    shorter: u64,
    /// Whether the truncate was acknowledged, leaving only its block recovery outstanding.
    is_acknowledged: bool,
}

/// The writer's model of a file.
#[derive(Clone, Debug)]
pub(super) struct File {
    /// The contents left by earlier truncates and concats.
    runs: Vec<Run>,
    resize: Option<Resize>,
    /// The seed that generates the file's contents after `runs`.
    pub(super) number: u64,
    /// Bytes written to the stream.
    pub(super) written: u64,
    /// Bytes acknowledged by hflush or hsync.
    pub(super) flushed: u64,
    /// Bytes acknowledged by hsync.
    pub(super) synced: u64,
    /// The file length that an hsync last reported to the NameNode.
    pub(super) recorded: u64,
    /// The file length that a reader saw after the writer stopped. Only relevant if it exceeds the
    /// flushed length.
    pub(super) seen: u64,
    /// The nodes that held the bytes of the last hflush or hsync.
    pub(super) witness: Witness,
    /// Whether the close was acknowledged.
    pub(super) closed: bool,
    /// Whether blocks other than the last may be partial. This happens after a concat, or after an
    /// append that starts a new block.
    pub(super) has_short_blocks: bool,
}

impl File {
    /// Creates an empty file.
    pub(super) fn new(number: u64) -> Self {
        Self {
            runs: Vec::new(),
            resize: None,
            number,
            written: 0,
            flushed: 0,
            synced: 0,
            recorded: 0,
            seen: 0,
            witness: Witness::default(),
            closed: false,
            has_short_blocks: false,
        }
    }

    /// Returns the content ranges that make up the first `length` bytes.
    fn runs_up_to(&self, mut length: u64) -> Vec<Run> {
        let rest = Run {
            number: self.number,
            from: self.runs.iter().map(|run| run.length).sum(),
            length,
        };
        let mut runs = Vec::new();
        for mut run in self.runs.iter().copied().chain([rest]) {
            run.length = run.length.min(length);
            length -= run.length;
            runs.extend((run.length > 0).then_some(run));
        }
        runs
    }

    /// Returns all bytes written to the file.
    pub(super) fn bytes(&self) -> Vec<u8> {
        let runs = self.runs_up_to(self.written).into_iter();
        let parts = runs.map(|run| content(run.number, run.from, run.length));
        parts.collect::<Vec<_>>().concat()
    }

    /// Appends the contents of another file.
    pub(super) fn extend_with(&mut self, other: &Self) {
        self.runs = self.runs_up_to(self.written);
        self.runs.extend(other.runs_up_to(other.written));
        self.written += other.written;
        self.has_short_blocks = true;
    }

    /// Records that this closed file may now be open again. Its existing bytes are durable.
    pub(super) fn reopen(&mut self) {
        self.closed = false;
        self.witness = Witness::default();
        (self.flushed, self.synced) = (self.written, self.written);
        (self.recorded, self.seen) = (self.written, 0);
    }

    /// Records that this closed file may now have either its written length or the `shorter`
    /// length.
    pub(super) fn begin_resize(&mut self, shorter: u64) {
        self.resize = Some(Resize {
            shorter,
            is_acknowledged: false,
        });
        self.reopen();
        (self.flushed, self.synced) = (shorter, shorter);
    }

    /// Records that the file will end up with the shorter length. Readers may still see more bytes
    /// until the file is closed.
    pub(super) fn acknowledge_truncate(&mut self) {
        let resize = self.resize.as_mut().expect("a truncate is in progress");
        resize.is_acknowledged = true;
    }

    /// Records that the file is closed with `length` bytes. Bytes appended later are generated from
    /// the new `number`, so that they differ from any bytes that a truncate removed.
    pub(super) fn finish_resize(&mut self, length: u64, number: u64) {
        *self = Self {
            runs: self.runs_up_to(length),
            written: length,
            flushed: length,
            synced: length,
            closed: true,
            has_short_blocks: self.has_short_blocks,
            ..Self::new(number)
        };
    }

    /// Returns whether the NameNode may report `length` for this file.
    pub(super) fn may_have(&self, length: u64, is_open: bool) -> bool {
        match self.resize {
            Some(resize) => {
                length == resize.shorter || (length == self.written && !resize.is_acknowledged)
            }
            None if self.closed => length == self.written && !is_open,
            // If disks were lost, lease recovery may leave the file shorter than the recorded
            // length.
            None => length <= self.written && (length >= self.recorded || !is_open),
        }
    }

    /// Returns the minimum number of bytes that a successful read must return.
    pub(super) fn guaranteed(&self, world: &Handle, fault: &FinalFault) -> u64 {
        if self.witness.guarantees_flushed(world, fault) {
            self.flushed
        } else if self.witness.guarantees_synced(world, fault) {
            self.synced
        } else {
            0
        }
    }

    /// Returns the minimum length of the file after lease recovery.
    pub(super) fn guaranteed_after_recovery(&self, world: &Handle, fault: &FinalFault) -> u64 {
        let guaranteed = self.guaranteed(world, fault);
        if self.witness.guarantees_seen(world, fault) {
            guaranteed.max(self.seen)
        } else {
            guaranteed
        }
    }
}

/// The value that a client expects an attribute to have.
#[derive(Clone, Debug, Default)]
pub(super) enum Expected<T> {
    /// The NameNode chose the value, so any value is acceptable.
    #[default]
    Any,
    Is(T),
    /// A change with an unknown outcome, which may still take effect. Holds the old and new values.
    /// An old value of `None` matches anything.
    Either(Option<T>, T),
}

impl<T: Clone> Expected<T> {
    /// Records that a change to `new` is about to be sent. Returns `false` if the change must not
    /// be sent, because an earlier change could still overwrite it.
    pub(super) fn begin(&mut self, new: T) -> bool {
        *self = match self {
            Self::Any => Self::Either(None, new),
            Self::Is(old) => Self::Either(Some(old.clone()), new),
            Self::Either(..) => return false,
        };
        true
    }
}

impl<T: PartialEq + Debug> Expected<T> {
    fn check(&self, name: &str, found: &T) -> Result<(), String> {
        match self {
            Self::Any | Self::Either(None, _) => Ok(()),
            Self::Is(value) if value == found => Ok(()),
            Self::Either(Some(old), new) if old == found || new == found => Ok(()),
            _ => Err(format!("has {name} {found:?}, expected {self:?}")),
        }
    }
}

/// The attributes that clients set.
#[derive(Clone, Debug, Default)]
pub(super) struct Attributes {
    pub(super) permission: Expected<u16>,
    pub(super) group: Expected<String>,
    pub(super) modified_ms: Expected<u64>,
    pub(super) accessed_ms: Expected<u64>,
    pub(super) replication: Expected<u16>,
}

impl Attributes {
    /// Records that the contents are about to change, which makes the NameNode update the
    /// modification time.
    pub(super) fn touch(&mut self) {
        self.modified_ms = match self.modified_ms {
            Expected::Either(_, pending) => Expected::Either(None, pending),
            Expected::Any | Expected::Is(_) => Expected::Any,
        };
    }

    fn check(&self, status: &FileStatus) -> Result<(), String> {
        self.permission.check("permission", &status.permission)?;
        self.group.check("group", &status.group)?;
        self.modified_ms.check("mtime", &status.modified_ms)?;
        self.accessed_ms.check("atime", &status.accessed_ms)?;
        self.replication.check("replication", &status.replication)
    }
}

/// A file or directory.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    parent: Option<usize>,
    /// The destination directory of a move whose outcome is unknown.
    moving_to: Option<usize>,
    /// The names that the entry may have in its parent directory.
    pub(super) names: Vec<String>,
    /// The file model, or `None` for a directory.
    pub(super) file: Option<File>,
    /// Whether the entry's creation or deletion has an unknown outcome.
    pub(super) maybe_absent: bool,
    /// Whether the entry's deletion was acknowledged.
    pub(super) deleted: bool,
    pub(super) attributes: Attributes,
}

impl Entry {
    fn new(parent: Option<usize>, name: &str, file: Option<File>) -> Self {
        Self {
            parent,
            moving_to: None,
            names: vec![name.to_owned()],
            file,
            maybe_absent: false,
            deleted: false,
            attributes: Attributes::default(),
        }
    }

    pub(super) fn is_closed_file(&self) -> bool {
        self.file.as_ref().is_some_and(|file| file.closed)
    }

    /// Checks the status that a NameNode reports for this entry against the model.
    ///
    /// # Errors
    /// Returns a description of the mismatch.
    pub(super) fn check(&self, path: &str, status: &FileStatus) -> Result<(), String> {
        let is_match = match &self.file {
            None => status.is_dir,
            Some(file) => !status.is_dir && file.may_have(status.length, status.under_construction),
        };
        if !is_match {
            return Err(format!("{path} is {status:?}, expected {self:?}"));
        }
        let checked = self.attributes.check(status);
        checked.map_err(|message| format!("{path} {message}"))
    }
}

/// The model of a client's directory tree.
#[derive(Clone, Debug)]
pub(super) struct Tree {
    entries: Vec<Entry>,
}

impl Tree {
    /// Creates a model of the existing directory `/name`.
    pub(super) fn new(name: &str) -> Self {
        Self {
            entries: vec![Entry::new(None, name, None)],
        }
    }

    pub(super) fn entry(&self, id: usize) -> &Entry {
        &self.entries[id]
    }

    pub(super) fn entry_mut(&mut self, id: usize) -> &mut Entry {
        &mut self.entries[id]
    }

    pub(super) fn add(&mut self, parent: usize, name: &str, file: Option<File>) -> usize {
        self.entries.push(Entry::new(Some(parent), name, file));
        self.entries.len() - 1
    }

    /// Returns the entry's path, using the first of its possible names.
    pub(super) fn path(&self, id: usize) -> String {
        let entry = &self.entries[id];
        let parent = entry
            .parent
            .map(|parent| self.path(parent))
            .unwrap_or_default();
        format!("{parent}/{}", entry.names[0])
    }

    /// Returns whether the entry definitely exists at a single known path.
    pub(super) fn is_certain(&self, id: usize) -> bool {
        let entry = &self.entries[id];
        !entry.maybe_absent
            && entry.moving_to.is_none()
            && !entry.deleted
            && entry.names.len() == 1
            && entry.parent.is_none_or(|parent| self.is_certain(parent))
    }

    /// Returns whether the entry is definitely deleted and its parent definitely exists.
    pub(super) fn is_definitely_deleted(&self, id: usize) -> bool {
        let entry = &self.entries[id];
        entry.deleted
            && entry.names.len() == 1
            && entry.parent.is_none_or(|parent| self.is_certain(parent))
    }

    /// Returns the entries that satisfy `test`.
    pub(super) fn select(&self, test: impl Fn(usize, &Entry) -> bool) -> Vec<usize> {
        let all = self.entries.iter().enumerate();
        all.filter(|(id, entry)| test(*id, entry))
            .map(|(id, _)| id)
            .collect()
    }

    /// Returns the entries in a directory.
    pub(super) fn children(&self, id: usize) -> Vec<usize> {
        self.select(|_, entry| entry.parent == Some(id) || entry.moving_to == Some(id))
    }

    /// Records that `id` may now be in either its old directory or `to`.
    pub(super) fn begin_move(&mut self, id: usize, to: usize) {
        self.entries[id].moving_to = Some(to);
    }

    pub(super) fn finish_move(&mut self, id: usize) {
        let entry = &mut self.entries[id];
        entry.parent = entry.moving_to.take();
    }

    /// Returns whether a move into this directory may still take effect. If so, the directory must
    /// not be renamed or deleted. Otherwise, a delayed move would find its destination missing and
    /// act as a plain rename to the directory's old path.
    pub(super) fn awaits_move(&self, dir: usize) -> bool {
        self.entries.iter().any(|it| it.moving_to == Some(dir))
    }

    /// Returns the other entries in the same directory as `id`.
    pub(super) fn siblings(&self, id: usize) -> Vec<usize> {
        let parent = self.entries[id].parent;
        self.select(|other, entry| other != id && entry.parent == parent)
    }

    /// Returns whether `id` is `ancestor` or one of its descendants.
    pub(super) fn is_within(&self, id: usize, ancestor: usize) -> bool {
        id == ancestor
            || self.entries[id]
                .parent
                .is_some_and(|parent| self.is_within(parent, ancestor))
    }

    /// Checks a listing of `dir`, located at `path`, against the model. Returns the listed entries
    /// and their paths.
    ///
    /// # Errors
    /// Returns a description of the mismatch.
    pub(super) fn check_listing(
        &self,
        dir: usize,
        path: &str,
        listing: &[FileStatus],
    ) -> Result<Vec<(String, usize)>, String> {
        let mut unmatched: Vec<&FileStatus> = listing.iter().collect();
        let mut found = Vec::new();
        for child in self.children(dir) {
            let entry = &self.entries[child];
            let has_matching_name = |status: &mut &FileStatus| entry.names.contains(&status.name);
            let present: Vec<&FileStatus> = unmatched.extract_if(.., has_matching_name).collect();
            let min_count =
                usize::from(!entry.deleted && !entry.maybe_absent && entry.moving_to.is_none());
            let max_count = usize::from(!entry.deleted);
            if !(min_count..=max_count).contains(&present.len()) {
                return Err(format!(
                    "{path} contains {} of an entry's possible names {:?}, expected {min_count} to {max_count}",
                    present.len(),
                    entry.names
                ));
            }
            for status in present {
                let path = format!("{path}/{}", status.name);
                entry.check(&path, status)?;
                found.push((path, child));
            }
        }
        match unmatched.first() {
            None => Ok(found),
            Some(status) => Err(format!(
                "{path}/{} exists but was never created",
                status.name
            )),
        }
    }

    /// Checks the entire tree against the model. Returns the existing entries and their paths.
    ///
    /// # Errors
    /// Returns a description of the mismatch.
    pub(super) fn check(&self, listings: &Listings) -> Result<Vec<(String, usize)>, String> {
        let mut found = Vec::new();
        let mut dirs = vec![(self.path(0), 0)];
        while let Some((path, dir)) = dirs.pop() {
            let listing = listings.get(&path).map_or(&[][..], Vec::as_slice);
            for (path, id) in self.check_listing(dir, &path, listing)? {
                if self.entries[id].file.is_none() {
                    dirs.push((path.clone(), id));
                }
                found.push((path, id));
            }
        }
        let count = |id| found.iter().filter(|(_, other)| *other == id).count();
        for (id, entry) in self.entries.iter().enumerate() {
            let (Some(from), Some(to)) = (entry.parent, entry.moving_to) else {
                continue;
            };
            // The entry may have been deleted along with either directory.
            let min_count = usize::from([from, to].iter().all(|dir| *dir == 0 || count(*dir) == 1));
            if !(min_count..=1).contains(&count(id)) {
                let (path, count) = (self.path(id), count(id));
                return Err(format!("{path} exists {count} times after a move"));
            }
        }
        Ok(found)
    }
}

/// The listing of every directory in the actual tree, keyed by path.
pub(super) type Listings = BTreeMap<String, Vec<FileStatus>>;

#[cfg(test)]
mod tests {
    use super::{Expected, File, FileStatus, Listings, Tree, content};
    use hadal_types::InodeId;

    fn file() -> File {
        File {
            written: 10,
            closed: true,
            ..File::new(1)
        }
    }

    /// The length of a closed file, or `None` for a directory.
    type Found = Option<u64>;
    const FILE: Found = Some(10);
    const DIR: Found = None;

    fn found(paths: &[(&str, Found)]) -> Listings {
        let mut listings = Listings::new();
        for (path, length) in paths {
            let (dir, name) = path.rsplit_once('/').expect("path is absolute");
            listings.entry(dir.into()).or_default().push(FileStatus {
                name: name.into(),
                inode: InodeId(0),
                is_dir: length.is_none(),
                length: length.unwrap_or(0),
                replication: 3,
                block_size: 0,
                modified_ms: 0,
                accessed_ms: 0,
                permission: 0o644,
                owner: String::new(),
                group: String::new(),
                children: 0,
                under_construction: false,
                locations: None,
                has_acl: false,
                is_snapshottable: false,
                storage_policy: None,
                ec_policy: None,
                is_encrypted: false,
                encryption: None,
                version: None,
                digest: None,
                checksum_kind: None,
                has_lost_bytes: false,
            });
        }
        listings
    }

    #[test]
    fn attribute_has_old_or_new_value_until_change_is_acknowledged() {
        let is_accepted = |permission| {
            let mut tree = Tree::new("u");
            let id = tree.add(0, "a", Some(file()));
            tree.entry_mut(id).attributes.permission = permission;
            tree.check(&found(&[("/u/a", FILE)])).is_ok()
        };
        assert!(is_accepted(Expected::Is(0o644)));
        assert!(!is_accepted(Expected::Is(0o700)));
        assert!(is_accepted(Expected::Either(Some(0o644), 0o700)));
        assert!(is_accepted(Expected::Either(Some(0o700), 0o644)));
        assert!(!is_accepted(Expected::Either(Some(0o700), 0o711)));
    }

    #[test]
    fn truncate_and_concat_leave_one_of_two_lengths() {
        let mut joined = file();
        joined.begin_resize(4);
        let lengths = |file: &File| Vec::from_iter((0..30).filter(|n| file.may_have(*n, false)));
        assert_eq!(lengths(&joined), [4, 10]);
        joined.acknowledge_truncate();
        assert_eq!(lengths(&joined), [4]);
        joined.finish_resize(4, 2);
        joined.written += 3;
        joined.extend_with(&file());
        joined.begin_resize(7);
        assert_eq!(lengths(&joined), [7, 17]);
        let parts = [content(1, 0, 4), content(2, 4, 3), content(1, 0, 10)];
        assert_eq!(joined.bytes(), parts.concat());
    }

    #[test]
    fn content_is_independent_of_range_boundaries() {
        let full_content = content(7, 0, 1000);
        for (from, length) in [(0, 1), (3, 9), (8, 8), (501, 0), (13, 987)] {
            let end = (from + length) as usize;
            assert_eq!(content(7, from, length), full_content[from as usize..end]);
        }
        assert_ne!(content(8, 0, 1000), full_content);
    }

    #[test]
    fn check_rejects_missing_unexpected_and_mismatched_entries() {
        let mut tree = Tree::new("u");
        let dir = tree.add(0, "d", None);
        tree.add(dir, "f", Some(file()));
        assert_eq!(
            tree.check(&found(&[("/u/d", DIR), ("/u/d/f", FILE)]))
                .map(|entries| entries.len()),
            Ok(2)
        );
        assert!(tree.check(&found(&[("/u/d", DIR)])).is_err());
        assert!(
            tree.check(&found(&[("/u/d", DIR), ("/u/d/f", FILE), ("/u/g", FILE)]))
                .is_err()
        );
        assert!(
            tree.check(&found(&[("/u/d", DIR), ("/u/d/f", DIR)]))
                .is_err()
        );
        let short = Some(9);
        assert!(
            tree.check(&found(&[("/u/d", DIR), ("/u/d/f", short)]))
                .is_err()
        );
    }

    #[test]
    fn rename_with_unknown_outcome_leaves_exactly_one_name() {
        let mut tree = Tree::new("u");
        let id = tree.add(0, "a", Some(file()));
        tree.entry_mut(id).names.push("b".into());
        assert!(tree.check(&found(&[("/u/a", FILE)])).is_ok());
        assert!(tree.check(&found(&[("/u/b", FILE)])).is_ok());
        assert!(
            tree.check(&found(&[("/u/a", FILE), ("/u/b", FILE)]))
                .is_err()
        );
        assert!(tree.check(&found(&[])).is_err());
        tree.entry_mut(id).maybe_absent = true;
        assert!(tree.check(&found(&[])).is_ok());
    }

    #[test]
    fn deleted_entry_must_not_reappear() {
        let mut tree = Tree::new("u");
        let id = tree.add(0, "a", Some(file()));
        tree.entry_mut(id).deleted = true;
        assert!(tree.check(&found(&[])).is_ok());
        assert!(tree.check(&found(&[("/u/a", FILE)])).is_err());
    }
}
