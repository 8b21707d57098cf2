//! Resolves the local source of a copy.

use crate::common::uri;
use crate::shell::failure::Failure;
use crate::shell::fs::path::PathData;
use percent_encoding::percent_decode_str;

/// Resolves a `<localsrc>` or `<localdst>` argument, which is either a literal path or a `file:`
/// URI. As in FsShell, a URI is percent-decoded, and messages show only its path.
pub(super) async fn local_argument(written: &str) -> Result<PathData, Failure> {
    let path = if uri::is_local(written) {
        let encoded = uri::local_path_of(written).map_err(Failure::Usage)?;
        let decoded = percent_decode_str(encoded).decode_utf8();
        decoded.map_err(|_| Failure::not_utf8(written))?
    } else if uri::is_cluster(written) {
        return Err(Failure::path(written, "not a local path"));
    } else {
        written.into()
    };
    PathData::local(&path, &path)?.refresh().await
}
