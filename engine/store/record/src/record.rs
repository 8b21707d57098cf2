//! Reads and writes a record on disk.

use crate::checksum::crc32c;
use crate::file::{create_afresh, if_found};
use crate::slot::{PAYLOAD_MAX, SLOT_LEN, Slot, choose};
use hadal_env::{Disk, DiskError, File, OpenOptions};
use std::path::{Path, PathBuf};

/// The contents of a record when it was opened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Contents {
    /// Nothing has ever been stored.
    Empty,
    /// The most recently stored payload. It is durable, because it is written to both slots before
    /// it is returned.
    Present {
        /// The stored bytes.
        payload: Vec<u8>,
        /// The number of times a payload has been stored, starting at 1.
        sequence: u64,
    },
    /// Something was stored but can no longer be read. Never treat this as [`Contents::Empty`],
    /// because the lost data may have included a promised epoch.
    Unreadable,
}

/// A failed record operation.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The disk failed. A failed `store` call poisons the record.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The payload exceeds [`PAYLOAD_MAX`]. Nothing was written.
    #[error("payload of {length} bytes for record {path} exceeds the limit of {cap} bytes", path = .path.display(), cap = PAYLOAD_MAX)]
    TooLong {
        /// The record's file.
        path: PathBuf,
        /// The size of the rejected payload in bytes.
        length: usize,
    },
    /// An earlier `store` call failed or was canceled partway through. Only reopening the record
    /// can determine which version is on disk.
    #[error("cannot write record {path} because an earlier write failed; check the disk, then restart the node", path = .path.display())]
    Poisoned {
        /// The record's file.
        path: PathBuf,
    },
    /// The record was unreadable when it was opened. Writes are rejected, because they would hide
    /// the data loss. Use [`Record::recreate`] to replace the record.
    #[error("record {path} is unreadable and must be explicitly recreated before it can be written", path = .path.display())]
    Unreadable {
        /// The record's file.
        path: PathBuf,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RecordState {
    Ready,
    Poisoned,
    Unreadable,
}

/// A small, durable record that is replaced atomically. It is stored as two one-block slots in a
/// single file.
///
/// The file is `{slot A, slot B}`, each [`SLOT_LEN`] bytes. An update writes slot A, waits for it
/// to be durable, and then writes slot B. The update is acknowledged only once both slots are
/// durable.
///
/// A new file is written under a temporary name, with both slots valid and marked "never stored",
/// and is then renamed. Every file that has its final name therefore started out with two valid
/// slots, so a corrupt file is never mistaken for a new one. `slot::choose` defines what
/// each combination of slots means.
pub struct Record<D: Disk> {
    path: PathBuf,
    name_crc: u32,
    file: D::File,
    disk: D,
    sequence: u64,
    state: RecordState,
}

/// Reads the record at `path` without modifying it, so that one process can watch a record that
/// another process writes. Returns [`Contents::Empty`] if the file does not exist. If a `store`
/// call is in progress, returns either the old payload or the new one.
///
/// # Errors
/// Returns [`RecordError::Disk`] if the disk fails.
pub async fn peek<D: Disk>(disk: &D, path: &Path) -> Result<Contents, RecordError> {
    let Some(file) = if_found(disk.open(path, OpenOptions::read().direct()).await)? else {
        return Ok(Contents::Empty);
    };
    let a = read_slot(disk, &file, name_crc(path), 0).await?;
    let b = read_slot(disk, &file, name_crc(path), 1).await?;
    Ok(contents_of([a, b]))
}

/// Returns `None` if the slot is corrupt.
async fn read_slot<D: Disk>(
    disk: &D,
    file: &D::File,
    name_crc: u32,
    index: usize,
) -> Result<Option<Slot>, DiskError> {
    let (buf, offset) = (disk.buf(SLOT_LEN).await, (index * SLOT_LEN) as u64);
    let (read, buf) = file.read_at(buf, 0..SLOT_LEN, offset).await;
    let bytes = &buf.as_ref()[..read?];
    Ok(Slot::decode(bytes, name_crc, index_u32(index)))
}

impl Contents {
    /// Like [`peek`], for an offline tool that has read the `bytes` of the file at `path`.
    #[must_use]
    pub fn decode(path: &Path, bytes: &[u8]) -> Self {
        contents_of([0, 1].map(|index| {
            Slot::decode(
                bytes.chunks(SLOT_LEN).nth(index)?,
                name_crc(path),
                index_u32(index),
            )
        }))
    }
}

fn contents_of(slots: [Option<Slot>; 2]) -> Contents {
    match choose(slots).map(|(slot, _)| slot) {
        None => Contents::Unreadable,
        Some(slot) if slot.sequence == 0 => Contents::Empty,
        Some(slot) => Contents::Present {
            payload: slot.payload,
            sequence: slot.sequence,
        },
    }
}

impl<D: Disk> Record<D> {
    /// Opens the record and returns its contents, creating the file if necessary. The directory
    /// must already exist. If one slot is corrupt, it is repaired from the other.
    ///
    /// # Errors
    /// Returns an error if the disk fails. Corruption is not an error; it is reported as
    /// [`Contents::Unreadable`].
    pub async fn open(disk: &D, path: &Path) -> Result<(Self, Contents), RecordError> {
        if !disk.exists(path).await? {
            let record = Self::recreate(disk, path).await?;
            return Ok((record, Contents::Empty));
        }
        // If the previous process was killed, the name may be visible but not yet durable.
        disk.sync_dir(directory(path)).await?;
        let file = disk
            .open(path, OpenOptions::write().direct().dsync())
            .await?;
        let name_crc = name_crc(path);
        let mut slots = [None, None];
        let mut first_error = None;
        for (index, slot) in slots.iter_mut().enumerate() {
            match read_slot(disk, &file, name_crc, index).await {
                Ok(found) => *slot = found,
                // Treat one unreadable slot as corrupt. If both reads fail, the device itself has
                // failed.
                Err(error) if first_error.is_none() => first_error = Some(error),
                Err(error) => return Err(error.into()),
            }
        }
        let chosen = choose(slots);
        if let (None, Some(error)) = (&chosen, first_error) {
            return Err(error.into());
        }
        let mut record = Self {
            path: path.to_owned(),
            name_crc,
            file,
            disk: disk.clone(),
            sequence: 0,
            state: RecordState::Ready,
        };
        let Some((slot, outdated)) = chosen else {
            record.state = RecordState::Unreadable;
            return Ok((record, Contents::Unreadable));
        };
        record.sequence = slot.sequence;
        if let Some(index) = outdated {
            record.write_slot(&slot, index).await?;
        }
        let contents = match slot.sequence {
            0 => {
                // The directory sync may have failed when the file was created. A later sync then
                // saves nothing unless the name is written again.
                let temporary = path.with_added_extension("tmp");
                disk.rename(path, &temporary).await?;
                disk.rename(&temporary, path).await?;
                disk.sync_dir(directory(path)).await?;
                Contents::Empty
            }
            sequence => Contents::Present {
                payload: slot.payload,
                sequence,
            },
        };
        Ok((record, contents))
    }

    /// Replaces whatever is at `path` with an empty record. Use this when formatting, or to
    /// deliberately discard an unreadable record.
    ///
    /// # Errors
    /// Returns an error if the disk fails, in which case either the old record or the new one is in
    /// place.
    pub async fn recreate(disk: &D, path: &Path) -> Result<Self, RecordError> {
        let temporary = path.with_added_extension("tmp");
        let name_crc = name_crc(path);
        let options = OpenOptions::create_new().direct().dsync();
        let file = create_afresh(disk, &temporary, options).await?;
        file.allocate(0, 2 * SLOT_LEN as u64).await?;
        let record = Self {
            path: path.to_owned(),
            name_crc,
            file,
            disk: disk.clone(),
            sequence: 0,
            state: RecordState::Ready,
        };
        let empty = Slot {
            sequence: 0,
            payload: Vec::new(),
        };
        record.write_slot(&empty, 0).await?;
        record.write_slot(&empty, 1).await?;
        // Sync the content before renaming the file. Otherwise, a crash could leave a file that
        // looks corrupt.
        record.file.sync_data().await?;
        disk.rename(&temporary, path).await?;
        disk.sync_dir(directory(path)).await?;
        Ok(record)
    }

    /// Replaces the payload. It is durable in both slots when this returns.
    ///
    /// # Errors
    /// [`RecordError::TooLong`] leaves the record unchanged. If a write fails or the future is
    /// dropped before it completes, the record is poisoned: either version may be on disk, and only
    /// reopening it can determine which.
    pub async fn store(&mut self, payload: &[u8]) -> Result<(), RecordError> {
        match self.state {
            RecordState::Ready => {}
            RecordState::Poisoned => {
                return Err(RecordError::Poisoned {
                    path: self.path.clone(),
                });
            }
            RecordState::Unreadable => {
                return Err(RecordError::Unreadable {
                    path: self.path.clone(),
                });
            }
        }
        if payload.len() > PAYLOAD_MAX {
            return Err(RecordError::TooLong {
                path: self.path.clone(),
                length: payload.len(),
            });
        }
        let slot = Slot {
            sequence: self.sequence + 1,
            payload: payload.to_vec(),
        };
        self.state = RecordState::Poisoned;
        // Write A and then B, never both at once, so that a crash leaves at least one of them
        // intact.
        self.write_slot(&slot, 0).await?;
        self.write_slot(&slot, 1).await?;
        self.sequence = slot.sequence;
        self.state = RecordState::Ready;
        Ok(())
    }

    async fn write_slot(&self, slot: &Slot, index: usize) -> Result<(), DiskError> {
        let mut buf = self.disk.buf(SLOT_LEN).await;
        slot.encode(self.name_crc, index_u32(index), buf.as_mut());
        let (written, _buf) = self
            .file
            .write_at(buf, 0..SLOT_LEN, (index * SLOT_LEN) as u64)
            .await;
        written
    }

    /// The number of times a payload has been stored in this record.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The path of the record's file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }
}

fn directory(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

fn name_crc(path: &Path) -> u32 {
    crc32c(path.file_name().unwrap_or_default().as_encoded_bytes())
}

fn index_u32(index: usize) -> u32 {
    u32::try_from(index).expect("there are only two slots")
}
