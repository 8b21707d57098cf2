//! Bounded reads of files and directories.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use crate::error::IoContext;
use crate::{Error, Result};

const MAX_SMALL_FILE_LEN: u64 = 64 << 10;

/// Turns the error for a missing file into `None`.
pub(crate) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Reads a file of a few lines, if it exists.
pub(crate) fn read_small_file(path: &Path) -> Result<Option<Vec<u8>>> {
    let Some(file) = if_found(File::open(path)).context("open", path)? else {
        return Ok(None);
    };
    let mut bytes = Vec::new();
    file.take(MAX_SMALL_FILE_LEN + 1)
        .read_to_end(&mut bytes)
        .context("read", path)?;
    if bytes.len() as u64 > MAX_SMALL_FILE_LEN {
        return Err(Error::damaged(
            path,
            format!("it exceeds {MAX_SMALL_FILE_LEN} bytes"),
        ));
    }
    Ok(Some(bytes))
}

/// Lists the entries whose names start with `prefix`, in order, each with the rest of its name.
/// A missing directory has none.
pub(crate) fn list(dir: &Path, prefix: &str) -> Result<Vec<(String, PathBuf)>> {
    let mut found = Vec::new();
    for entry in if_found(fs::read_dir(dir))
        .context("list", dir)?
        .into_iter()
        .flatten()
    {
        let entry = entry.context("list", dir)?;
        if let Some(rest) = entry.file_name().to_string_lossy().strip_prefix(prefix) {
            found.push((rest.to_owned(), entry.path()));
        }
    }
    found.sort();
    Ok(found)
}

pub(crate) fn read_u32(input: &mut impl Read) -> io::Result<u32> {
    let mut bytes = [0; 4];
    input.read_exact(&mut bytes)?;
    Ok(u32::from_be_bytes(bytes))
}

/// Appends exactly `len` bytes. The buffer grows as they arrive, in case `len` is damaged.
pub(crate) fn append_exact(input: impl Read, len: usize, buffer: &mut Vec<u8>) -> io::Result<()> {
    if input.take(len as u64).read_to_end(buffer)? < len {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(())
}
