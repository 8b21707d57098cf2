//! Keeps the charts' samples across restarts. The file is expendable, so it is never synced.

use crate::history::SavedSamples;
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read};
use std::path::Path;

/// A full history takes less than 1 MiB.
const BYTES_MAX: u64 = 4 << 20;

/// Reads the samples, of which there are none before the first save. Blocks.
pub(crate) fn load(path: &Path) -> io::Result<SavedSamples> {
    match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(SavedSamples::default()),
        file => Ok(serde_json::from_reader(BufReader::new(
            file?.take(BYTES_MAX),
        ))?),
    }
}

/// Replaces the file. Blocks.
pub(crate) fn save(path: &Path, samples: &SavedSamples) -> io::Result<()> {
    let partial = path.with_extension("new");
    fs::write(&partial, serde_json::to_vec(samples)?)?;
    fs::rename(partial, path)
}
