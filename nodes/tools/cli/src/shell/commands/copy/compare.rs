//! Decides whether `-update` can skip a file.

use crate::shell::failure::Failure;
use crate::shell::fs::Reader;
use crate::shell::fs::path::PathData;
use bytes::{Buf, Bytes};
use hadal_proto::xattr::is_raw_path;
use std::path::Path;

/// Returns whether `target` is known to have the contents of `source`.
pub(super) async fn is_up_to_date(source: &PathData, target: &PathData) -> bool {
    let (Some(from), Some(to)) = (&source.status, &target.status) else {
        return false;
    };
    // Reading a pipe would consume it, and a raw copy also needs its source's key.
    let is_comparable = |it: &PathData| match it.fs.is_local() {
        true => Path::new(&it.path).is_file(),
        false => !is_raw_path(&it.path),
    };
    if from.length != to.length
        || to.under_construction
        || !(is_comparable(source) && is_comparable(target))
    {
        return false;
    }
    // The checksum of an encrypted file covers its ciphertext.
    if !(source.fs.is_local() || target.fs.is_local() || from.is_encrypted || to.is_encrypted)
        && let (Ok(Some(one)), Ok(Some(other))) = tokio::join!(source.checksum(), target.checksum())
        && one == other
    {
        return true;
    }
    // Checksums also differ between block sizes and layouts, so only the bytes can tell. The copy
    // reports a source that cannot be read, and replaces such a target.
    have_same_bytes(source, target).await.unwrap_or(false)
}

async fn have_same_bytes(source: &PathData, target: &PathData) -> Result<bool, Failure> {
    let (mut one, mut other) =
        tokio::try_join!(Reader::open_to_copy(source), Reader::open_to_copy(target))?;
    let (mut left, mut right) = (Bytes::new(), Bytes::new());
    loop {
        fill(&mut left, &mut one).await?;
        fill(&mut right, &mut other).await?;
        let common = left.len().min(right.len());
        if common == 0 || left[..common] != right[..common] {
            return Ok(left.is_empty() && right.is_empty());
        }
        left.advance(common);
        right.advance(common);
    }
}

/// Leaves `buffer` empty only at the end of the file.
async fn fill(buffer: &mut Bytes, reader: &mut Reader) -> Result<(), Failure> {
    while buffer.is_empty()
        && let Some(bytes) = reader.next().await?
    {
        *buffer = bytes;
    }
    Ok(())
}
