//! Resolves the local source of a copy.

use crate::common::uri;
use crate::shell::failure::Failure;
use crate::shell::fs::path::PathData;
use percent_encoding::percent_decode_str;

/// Resolves a `<localsrc>` or `<localdst>` argument, which is either a literal path or a `file:`
/// URI. As in FsShell, a URI is percent-decoded, and messages show only its path.
pub(super) async fn local_argument(argument: &str) -> Result<PathData, Failure> {
    let path = if uri::is_local(argument) {
        let encoded = uri::local_path_of(argument).map_err(Failure::Usage)?;
        let decoded = percent_decode_str(encoded).decode_utf8();
        decoded.map_err(|_| Failure::not_utf8(argument))?
    } else if uri::is_cluster(argument) {
        return Err(Failure::path(argument, "not a local path"));
    } else {
        argument.into()
    };
    PathData::local(&path, &path)?.refresh().await
}
