//! A file of write buffers whose process has exited.
//!
//! Its buffers are never written again, because the kernel may still be reading them for the dead
//! process's disk writes. Several processes can work on one orphan at once: labels only ever
//! disappear, and a process removes only those of the volumes that it has locked.

use super::claims::{self, Claim};
use super::format::{
    MAGIC, RECORD_BYTES, Record, SLABS_MAX, UNITS_PER_SLAB, buffer_offset, record_offset,
};
use super::is_private;
use crate::region::HUGE_BYTES;
use bytes::Bytes;
use hadal_env::Label;
use rustix::fs::{FallocateFlags, fallocate};
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

pub(super) struct Orphan {
    path: PathBuf,
    file: File,
    slabs: usize,
}

/// A buffer that has a label.
pub(super) struct Published {
    pub(super) unit: usize,
    pub(super) label: Label,
    capacity: usize,
}

/// Opens a file of write buffers. Returns `None` if the process that created it is alive.
pub(super) fn open_unless_in_use(path: &Path) -> io::Result<Option<File>> {
    let mut options = File::options();
    options
        .read(true)
        .write(true)
        .custom_flags(libc::O_NOFOLLOW);
    let file = options.open(path)?;
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Returns a part of a file to the kernel. A failure only wastes memory.
pub(super) fn free(file: &File, range: Range<usize>) {
    let mode = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    let _ = fallocate(file, mode, range.start as u64, range.len() as u64);
}

impl Orphan {
    /// Returns `None` if the file is in use or no longer exists.
    pub(super) fn open(path: &Path) -> io::Result<Option<Self>> {
        let file = match open_unless_in_use(path) {
            Ok(Some(file)) => file,
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => return Ok(None),
        };
        let metadata = file.metadata()?;
        if !metadata.is_file() || !is_private(&metadata) {
            return Err(io::Error::other(
                "it must be a file of this user, with mode 0600",
            ));
        }
        let mut magic = [0; MAGIC.len()];
        if metadata.len() > 0 {
            file.read_exact_at(&mut magic, 0)?;
        }
        let slabs = (metadata.len() as usize).saturating_sub(buffer_offset(0)) / HUGE_BYTES;
        if ![MAGIC, [0; MAGIC.len()]].contains(&magic) || slabs > SLABS_MAX {
            return Err(io::Error::other(
                "its format is unknown: run `hadal datanode -drain` with the version that wrote it",
            ));
        }
        let path = path.into();
        Ok(Some(Self { path, file, slabs }))
    }

    fn published_in(&self, slab: usize) -> io::Result<Vec<Published>> {
        let first = slab * UNITS_PER_SLAB;
        let mut records = [[0; RECORD_BYTES]; UNITS_PER_SLAB];
        self.file
            .read_exact_at(records.as_flattened_mut(), record_offset(first) as u64)?;
        let published = records.iter().zip(first..).filter_map(|(bytes, unit)| {
            let record = Record::from_bytes(bytes);
            let (label, capacity) = (record.label()?, record.capacity());
            Some(Published {
                unit,
                label,
                capacity,
            })
        });
        Ok(published.collect())
    }

    /// Returns the published buffers, and frees the slabs that have none. Removes a file that has
    /// neither buffers nor claims.
    pub(super) fn trim(&self) -> io::Result<Vec<Published>> {
        let mut all = Vec::new();
        for slab in 0..self.slabs {
            let published = self.published_in(slab)?;
            // Free only whole slabs. A hole in part of a huge page is zeroed in place, where a
            // direct write could still pick it up.
            if published.is_empty() {
                let offset = buffer_offset(slab * UNITS_PER_SLAB);
                free(&self.file, offset..offset + HUGE_BYTES);
            }
            all.extend(published);
        }
        if all.is_empty() {
            if self.claims()?.is_empty() {
                // Another process may have been faster.
                drop(fs::remove_file(&self.path));
            } else {
                free(&self.file, record_offset(0)..buffer_offset(0));
            }
        }
        Ok(all)
    }

    pub(super) fn claims(&self) -> io::Result<Vec<Claim>> {
        claims::read(&self.file)
    }

    pub(super) fn release(&self, owner: u128, nonce: u64) -> io::Result<()> {
        let mut claims = self.claims()?.into_iter();
        if let Some(claim) = claims.find(|it| (it.owner, it.nonce) == (owner, nonce)) {
            claim.erase(&self.file)?;
            self.trim()?;
        }
        Ok(())
    }

    pub(super) fn read(&self, buffer: &Published) -> io::Result<Bytes> {
        let mut bytes = vec![0; buffer.capacity];
        self.file
            .read_exact_at(&mut bytes, buffer_offset(buffer.unit) as u64)?;
        Ok(bytes.into())
    }

    pub(super) fn discard(&self, unit: usize) -> io::Result<()> {
        self.file.write_all_at(&[0], record_offset(unit) as u64)?;
        if self.published_in(unit / UNITS_PER_SLAB)?.is_empty() {
            self.trim()?;
        }
        Ok(())
    }
}
