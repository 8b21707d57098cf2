//! Operations on a replica that has its own files.

use super::Presence;
use super::part::{part, truncated_error};
use crate::layout::format::{newest_header, verified};
use crate::layout::geometry::{PAGE, round_up};
use crate::replica::Replica;
use crate::replica::file::{Access, ReplicaFile};
use crate::replica::listing::Listing;
use crate::replica::names::{self, meta_path};
use crate::replica::write::load::read_tail;
use crate::volume::trashed::Trashed;
use crate::{LocalReplicaFile, ReadPart, StoreError};
use hadal_env::{Disk, File, OpenOptions};
use hadal_types::{Block, TxId};
use std::path::{Path, PathBuf};

/// Number of bytes to copy at a time.
const COPY_BYTES: usize = 1 << 20;

pub(super) async fn read<D: Disk>(
    replica: &Replica<D>,
    file: &ReplicaFile<D>,
    position: u64,
    end: u64,
    access: Access,
) -> Result<ReadPart, StoreError> {
    loop {
        let in_place = file.in_place.get();
        if position < in_place {
            match read_units(replica, file, position, end, access).await {
                // The replica was truncated during the read.
                Err(StoreError::Corrupt { .. }) if file.in_place.get() < in_place => continue,
                read => return read,
            }
        }
        let g = &file.geometry;
        let (chunk, unit) = (g.bytes_per_checksum as u64, g.unit as u64);
        let tail = file.tail.get().filter(|tail| tail.unit == position / unit);
        let Some(tail) = tail else {
            if replica.meta.borrow().on_disk <= position {
                return Err(truncated_error(replica, position, end));
            }
            return Err(StoreError::corrupt(file.id, "missing tail record"));
        };
        let buf = replica.volume.disk.buf(PAGE + tail.bytes as usize).await;
        let (buf, mut record) = match read_tail(file, tail, buf, 0).await {
            // The tail of an open replica advanced during the read. The bytes are now in a newer
            // tail record or in the data file.
            Err(StoreError::Corrupt { .. })
                if file.tail.get() != Some(tail) || position < file.in_place.get() =>
            {
                continue;
            }
            other => other?,
        };
        let start = tail.unit * unit;
        let stop = round_up(end, chunk).min(start + u64::from(tail.bytes));
        if stop <= position {
            return Err(truncated_error(replica, position, end));
        }
        record
            .checksums
            .truncate((stop - start).div_ceil(chunk) as usize);
        let checksums = record
            .checksums
            .split_off(((position - start) / chunk) as usize);
        return part(
            replica,
            buf,
            PAGE + (position - start) as usize,
            (position, stop, end),
            checksums,
        );
    }
}

/// Returns the end offset of the part that starts at `position`. A part stops at the end of its
/// group, of the data written to the data file or of its direct writes, or at `end`.
pub(super) fn part_end<D: Disk>(file: &ReplicaFile<D>, position: u64, end: u64) -> u64 {
    let group_end = round_up(position + 1, file.geometry.group as u64);
    let stored_end = file.in_place.get().min(file.same_access_until(position));
    end.min(group_end).min(stored_end)
}

/// Reads one part from the data file.
async fn read_units<D: Disk>(
    replica: &Replica<D>,
    file: &ReplicaFile<D>,
    position: u64,
    end: u64,
    preferred: Access,
) -> Result<ReadPart, StoreError> {
    let chunk = file.geometry.bytes_per_checksum as u64;
    let stop = part_end(file, position, round_up(end, chunk));
    if stop <= position {
        return Err(truncated_error(replica, position, end));
    }
    let checksums = file.read_checksums(position..stop).await?;
    let from = position / PAGE as u64 * PAGE as u64;
    let bytes = round_up(stop - from, PAGE as u64) as usize;
    let buf = replica.volume.disk.buf(bytes).await;
    let access = file.required_access(position).unwrap_or(preferred);
    let data = file.open_data(access).await?;
    let buf = replica
        .volume
        .read(file.id, &data, buf, 0..bytes, from)
        .await?;
    let at = (position - from) as usize;
    part(replica, buf, at, (position, stop, end), checksums)
}

/// Ensures that the data file contains exactly the block's data. Returns the block's checksums, or
/// only those of its tail unless `wants_all` is set.
pub(super) async fn prepare_loan<D: Disk>(
    file: &ReplicaFile<D>,
    length: u64,
    wants_all: bool,
) -> Result<Vec<u32>, StoreError> {
    let (volume, geometry) = (&file.volume, file.geometry);
    let handles = file.open().await?;
    let whole = geometry.whole(length);
    let first = if wants_all { 0 } else { whole };
    let mut checksums = Vec::with_capacity(geometry.chunks((length - first) as usize));
    for start in (first..whole).step_by(geometry.group) {
        let end = whole.min(start + geometry.group as u64);
        checksums.extend(file.read_checksums(start..end).await?);
    }
    // Sync if the file was written with direct I/O, because the borrower reads through the page
    // cache. Also sync if a crash interrupted a truncation, because the bytes past the end can be
    // removed safely only after a sync.
    if file.required_access(0) == Some(Access::Direct) || file.data_length.get() > length {
        file.sync().await?;
    }
    if whole < length {
        let tail = file.tail.get();
        let tail = tail.ok_or(StoreError::corrupt(file.id, "missing tail record"))?;
        let buf = volume.disk.buf(PAGE + 2 * geometry.unit).await;
        let (buf, record) = read_tail(file, tail, buf, 0).await?;
        let bytes = (length - whole) as usize;
        let (stored, copy) = (PAGE..PAGE + bytes, PAGE + bytes..PAGE + 2 * bytes);
        let chunk = geometry.bytes_per_checksum;
        if verified(chunk, &buf.as_ref()[stored.clone()], &record.checksums) < bytes {
            return Err(StoreError::bad_checksum(file.id));
        }
        checksums.extend(&record.checksums[..geometry.chunks(bytes)]);
        // A crash or a full disk may have left the copy in the data file incomplete.
        let (read, buf) = handles.data.read_at(buf, copy.clone(), whole).await;
        if volume.check(read)? < bytes || buf.as_ref()[copy] != buf.as_ref()[stored.clone()] {
            file.begin_data_write(Access::Cached, length);
            volume.check(handles.data.write_at(buf, stored, whole).await.0)?;
        }
    }
    file.truncate_to(length).await?;
    Ok(checksums)
}

pub(super) fn local_file<D: Disk>(file: &ReplicaFile<D>, block: Block) -> LocalReplicaFile {
    let tail = file.tail.get();
    LocalReplicaFile {
        path: file.path.clone(),
        meta_path: meta_path(&file.path),
        is_adopted: false,
        block,
        geometry: file.geometry,
        whole: file.in_place.get(),
        tail: tail.map_or(0, |tail| file.geometry.tail_offset(tail.slot)),
    }
}

pub(super) async fn presence<D: Disk>(
    file: &ReplicaFile<D>,
    length: u64,
    listing: &Listing,
) -> Result<Presence, StoreError> {
    let (volume, geometry, listed) = (&file.volume, file.geometry, listing.lengths(file.id));
    let check = async |path: &Path, listed: Option<u64>, end: u64| match listed {
        Some(length) if length < end => Ok::<_, StoreError>(Presence::Short),
        None if !volume.check(volume.disk.exists(path).await)? => Ok(Presence::Missing),
        _ => Ok(Presence::Complete),
    };
    let data = check(&file.path, listed.data, geometry.whole(length)).await?;
    let meta_end = geometry.checksums_end(length);
    let meta = check(&meta_path(&file.path), listed.meta, meta_end).await?;
    // If only the meta file is missing, report the replica as corrupt rather than missing. Its data
    // may still be salvageable.
    Ok(data.max(meta.min(Presence::Short)))
}

pub(super) async fn persist<D: Disk>(file: &ReplicaFile<D>, length: u64) -> Result<(), StoreError> {
    let volume = &file.volume;
    let handles = file.open().await?;
    let headers_end = 2 * PAGE as u64;
    let pages = volume
        .read_bytes(handles.meta.as_ref(), 0..headers_end)
        .await?;
    // A volume that was unplugged can have many duplicates, so skip what is known to be durable.
    let (data_end, meta_end) = if newest_header(&pages).is_some_and(|it| it.settled) {
        (0, headers_end)
    } else {
        (length, file.meta_length.get())
    };
    for (handle, end) in [(&*handles.data, data_end), (&*handles.meta, meta_end)] {
        volume.rewrite(handle, 0..end).await?;
        volume.check(handle.sync_data().await)?;
    }
    volume.sync_replicas_dir().await
}

/// Returns a name that the next startup removes.
fn deleted_path<D: Disk>(file: &ReplicaFile<D>, sequence: u64) -> PathBuf {
    let name = format!("del_{}_{sequence}", file.id.signed());
    file.volume.replicas_dir().join(name)
}

/// Durably renames the files for removal, and returns the data file's new path. If the directory
/// has no room for the new names, removes the files at once, which takes longer.
pub(super) async fn delete<D: Disk>(file: &ReplicaFile<D>) -> Result<Option<PathBuf>, StoreError> {
    let volume = &file.volume;
    let path = deleted_path(file, volume.next_sequence());
    let remains = match names::rename(volume, &file.path, &path).await {
        Ok(_) => Some(path),
        Err(StoreError::OutOfSpace { .. }) => {
            names::remove_unrenamed(volume, &file.path, &path).await?;
            None
        }
        Err(error) => return Err(error),
    };
    volume.sync_replicas_dir().await?;
    volume.shared.free_bytes(file.bytes());
    Ok(remains)
}

/// Copies a replica's files byte for byte.
pub(super) async fn copy_to_trash<D: Disk>(
    file: &ReplicaFile<D>,
    upgrade: TxId,
) -> Result<(), StoreError> {
    let volume = &file.volume;
    let sequence = volume.next_sequence();
    // Use a `del_` name, so that the next startup removes the copy if it is incomplete.
    let temp_path = deleted_path(file, sequence);
    let path = volume.trash_path(upgrade, file.id, sequence);
    let copies = async {
        // Sync first, so that the data can be read with direct I/O.
        file.sync().await?;
        let (data, meta) = (
            file.open_data(Access::Direct).await?,
            file.open_meta().await?,
        );
        let create = OpenOptions::create();
        let data = write_copy(file, &data, &temp_path, create.direct()).await?;
        let meta = write_copy(file, &meta, &meta_path(&temp_path), create).await?;
        names::rename(volume, &temp_path, &path).await?;
        Ok::<_, StoreError>((data, meta))
    };
    let (data, meta) = match copies.await {
        Ok(lengths) => lengths,
        Err(error) => {
            // Remove the partial copy to free its space, since the disk may be full. If the removal
            // also fails, report only the original error.
            let _ = names::remove_unrenamed(volume, &temp_path, &path).await;
            return Err(error);
        }
    };
    volume.sync_replicas_dir().await?;
    let trashed = Trashed::file(upgrade, file.id, sequence, data, meta);
    volume.shared.took(trashed.bytes);
    volume.shared.use_bytes(trashed.bytes);
    volume.shared.add_trash(trashed);
    Ok(())
}

/// Durably copies one of a replica's files and returns its length.
async fn write_copy<D: Disk>(
    file: &ReplicaFile<D>,
    from: &D::File,
    to: &Path,
    options: OpenOptions,
) -> Result<u64, StoreError> {
    let volume = &file.volume;
    let length = volume.check(from.length().await)?;
    let copy = volume.check(volume.disk.open(to, options).await)?;
    volume.check(copy.allocate(0, length).await)?;
    let mut buf = volume.disk.buf(COPY_BYTES).await;
    let mut at = 0;
    while at < length {
        let remaining = usize::try_from(length - at).unwrap_or(COPY_BYTES);
        let bytes = remaining.min(COPY_BYTES).next_multiple_of(PAGE);
        buf = volume.read(file.id, from, buf, 0..bytes, at).await?;
        let (result, written) = copy.write_at(buf, 0..bytes, at).await;
        volume.check(result)?;
        buf = written;
        at += bytes as u64;
    }
    // The last write was padded to a whole page.
    volume.check(copy.truncate(length).await)?;
    volume.check(copy.sync_data().await)?;
    Ok(length)
}
