//! Checks every adopted replica against HDFS's checksums. This takes no lock and writes nothing, so
//! the DataNode can keep running.

mod reader;

use crate::disks::{self, Result, Volume, VolumeError, if_found, io_error};
use hadal_types::Block;
use parking_lot::Mutex;
use reader::Reader;
use std::cell::Cell;
use std::path::PathBuf;
use std::{fmt, fs, io};
use store_replica::adopted::{
    FormatError, INDEX_COPY_FILE, INDEX_FILE, Index, TOMBSTONES_FILE, Tombstones,
};

/// The work done so far, on all disks together. Damaged replicas count in full.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[allow(missing_docs)]
pub struct Progress {
    pub replicas: u64,
    pub total_replicas: u64,
    pub bytes: u64,
    pub total_bytes: u64,
}

/// The outcome of [`verify`].
#[derive(Debug)]
pub struct Report {
    /// The number of replicas checked, including damaged ones.
    pub replicas: u64,
    /// Their total length.
    pub bytes: u64,
    /// The replicas that failed the check and have not been deleted since.
    pub damaged: Vec<Damaged>,
}

/// A replica that failed the check.
#[derive(Debug)]
pub struct Damaged {
    /// The block, under the ID that Hadal uses for it.
    pub block: Block,
    /// HDFS's block file.
    pub path: PathBuf,
    /// The first problem found.
    pub damage: Damage,
}

impl fmt::Display for Damaged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path.display(), self.damage)
    }
}

/// What is wrong with a replica.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum Damage {
    #[error("the checksum of the chunk at byte {offset} is wrong or missing")]
    Checksum { offset: u64 },
    #[error("the file has {found} bytes, but had {expected} when it was imported")]
    Length { found: u64, expected: u64 },
    #[error("the file may be truncated: it ends at byte {length}, but there are more checksums")]
    Truncated { length: u64 },
    #[error("invalid meta header: {0}")]
    Header(FormatError),
    #[error("{0}")]
    Unreadable(io::Error),
}

/// Reads the adopted replicas on all disks in parallel. `bytes_per_second` is per disk, and
/// 0 means no limit. `on_progress` is called before the first read, and then about once per replica
/// and MiB, from one thread at a time.
///
/// # Errors
/// Fails if an index cannot be read, or if this user may not read HDFS's files.
pub fn verify(
    volumes: &[Volume],
    bytes_per_second: u64,
    on_progress: impl Fn(Progress) + Sync,
) -> Result<Report> {
    let indexes = volumes
        .iter()
        .map(live_index)
        .collect::<Result<Vec<Index>>>()?;
    let entries = || indexes.iter().flat_map(|index| &index.replicas);
    let start = Progress {
        total_replicas: entries().count() as u64,
        total_bytes: entries().map(|it| it.length).sum(),
        ..Progress::default()
    };
    on_progress(start);
    let progress = Mutex::new(start);
    let advance = |replicas: u64, bytes: u64| {
        let mut progress = progress.lock();
        progress.replicas += replicas;
        progress.bytes += bytes;
        on_progress(*progress);
    };
    let damaged = disks::run(volumes, async |position: usize| {
        verify_volume(
            &volumes[position],
            &indexes[position],
            bytes_per_second,
            &advance,
        )
        .await
    })?;
    Ok(Report {
        replicas: start.total_replicas,
        bytes: start.total_bytes,
        damaged: damaged.into_iter().flatten().collect(),
    })
}

/// Returns the index with only the replicas that the store serves from HDFS's files.
fn live_index(volume: &Volume) -> Result<Index> {
    let read = |name: &str| -> Result<Index> {
        let path = volume.hadal_dir.join(name);
        let bytes = fs::read(&path).map_err(io_error(&path))?;
        Index::decode(&bytes).map_err(|error| VolumeError::Index { path, error })
    };
    let mut index = read(INDEX_FILE).or_else(|error| read(INDEX_COPY_FILE).or(Err(error)))?;
    let deleted = tombstones(volume)?;
    // An open replica may well end in a torn chunk. The store verifies it while copying it.
    index
        .replicas
        .retain(|it| !it.is_open && !deleted.contains(it.block().id));
    Ok(index)
}

fn tombstones(volume: &Volume) -> Result<Tombstones> {
    let path = volume.hadal_dir.join(TOMBSTONES_FILE);
    let bytes = if_found(fs::read(&path)).map_err(io_error(&path))?;
    Ok(Tombstones::decode(&bytes.unwrap_or_default()))
}

async fn verify_volume(
    volume: &Volume,
    index: &Index,
    bytes_per_second: u64,
    advance: &dyn Fn(u64, u64),
) -> Result<Vec<Damaged>> {
    let root = index.root_in(&volume.hadal_dir);
    let reader = Reader::new(bytes_per_second);
    let mut damaged = Vec::new();
    // The index is sorted by block ID, which is roughly the order in which HDFS wrote the files.
    for entry in &index.replicas {
        let (data, meta) = entry.paths(index.layout);
        let (path, meta) = (root.join(data), root.join(meta));
        let reported = Cell::new(0);
        let on_verified = |end: u64| {
            // A retry starts again at the beginning of the replica.
            if end > reported.get() {
                advance(0, end - reported.replace(end));
            }
        };
        let outcome = reader.check(&path, &meta, entry.length, &on_verified).await;
        match outcome {
            Ok(()) => {}
            Err(Damage::Unreadable(error)) if error.kind() == io::ErrorKind::PermissionDenied => {
                return Err(VolumeError::Io { path, error });
            }
            Err(damage) => damaged.push(Damaged {
                block: entry.block(),
                path,
                damage,
            }),
        }
        advance(1, entry.length - reported.get());
    }
    // The DataNode may have removed files in the meantime. It writes the tombstone first.
    let deleted = tombstones(volume)?;
    damaged.retain(|it| !deleted.contains(it.block.id));
    Ok(damaged)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::scan;
    use crate::index::tests::{USUAL_DIR, put, volume};

    #[test]
    fn either_copy_of_the_index_is_enough() {
        let temp = tempfile::tempdir().unwrap();
        put(temp.path(), USUAL_DIR, "blk_1", &[]);
        put(
            temp.path(),
            USUAL_DIR,
            "blk_1_9.meta",
            &[0, 1, 1, 0, 0, 0, 100],
        );
        let volumes = [volume(temp.path())];
        scan(&volumes).unwrap().write().unwrap();
        let [index, copy] = [INDEX_FILE, INDEX_COPY_FILE].map(|it| volumes[0].hadal_dir.join(it));
        let count = || live_index(&volumes[0]).ok().map(|it| it.replicas.len());
        fs::rename(&index, &copy).unwrap();
        assert_eq!(count(), Some(1));
        fs::write(&index, "damaged").unwrap();
        assert_eq!(count(), Some(1));
        fs::remove_file(&copy).unwrap();
        assert_eq!(count(), None);
    }

    #[test]
    fn damaged_replicas_are_reported() {
        let temp = tempfile::tempdir().unwrap();
        let write = |name: &str, bytes: &[u8]| put(temp.path(), USUAL_DIR, name, bytes);
        // Takes two reads, with chunks that are not aligned for direct I/O.
        let mut data: Vec<u8> = (0..1_100_001).map(|n| (n % 251) as u8).collect();
        let mut meta = vec![0, 1, 1, 0, 0, 0, 100];
        meta.extend(
            data.chunks(100)
                .flat_map(|chunk| crc32fast::hash(chunk).to_be_bytes()),
        );
        write("blk_0", &[]);
        write("blk_0_9.meta", &meta[..7]);
        for id in 1..=7 {
            write(&format!("blk_{id}"), &data);
            write(&format!("blk_{id}_9.meta"), &meta);
        }
        write("blk_7", &data[..200]);
        let volumes = [volume(temp.path())];
        scan(&volumes).unwrap().write().unwrap();
        data[1_090_050] ^= 1;
        write("blk_2", &data);
        write("blk_3_9.meta", &meta[..11]);
        write("blk_4_9.meta", &[]);
        write("blk_5", &data[..100]);
        fs::remove_file(write("blk_6", &[])).unwrap();

        let last = Mutex::new(Progress::default());
        let report = verify(&volumes, 1 << 30, |now| *last.lock() = now).unwrap();
        let found: Vec<_> = report
            .damaged
            .iter()
            .map(|it| (it.block.id.0, &it.damage))
            .collect();
        assert!(
            matches!(
                found[..],
                [
                    (2, Damage::Checksum { offset: 1_090_000 }),
                    (3, Damage::Checksum { offset: 100 }),
                    (4, Damage::Header(_)),
                    (5, Damage::Length { found: 100, .. }),
                    (6, Damage::Unreadable(_)),
                    (7, Damage::Truncated { length: 200 }),
                ]
            ),
            "{found:?}"
        );
        let last = last.into_inner();
        assert_eq!((last.replicas, last.bytes), (8, report.bytes));
    }
}
