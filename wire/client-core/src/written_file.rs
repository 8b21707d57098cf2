//! Lets a writer discard a file that it no longer wants.

use crate::dfs::{DistributedFileSystem, call, unexpected};
use crate::error::ClientError;
use hadal_env::Runtime;
use hadal_proto::client::{Request, Response};
use hadal_types::{Block, InodeId};

/// Identifies a file that this client wrote, and records the file's last block. Returned by
/// [`DfsOutputStream::written_file`](crate::DfsOutputStream::written_file).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WrittenFile {
    /// The path at which the file was created or opened.
    pub path: String,
    /// The file's inode. Pass it to [`inode_path`](crate::inode_path) to get a path that stays
    /// valid if the file is renamed.
    pub inode: InodeId,
    pub(crate) last: Option<Block>,
}

impl<R: Runtime> DistributedFileSystem<R> {
    /// Deletes a file that this client wrote. The file's stream must have been closed or dropped.
    ///
    /// Returns `false` without deleting anything if the path now refers to a different file, or if
    /// another writer has taken over or modified the file.
    pub async fn discard(&self, file: &WrittenFile) -> Result<bool, ClientError> {
        if self.shared.writers.is_open(file.inode) {
            return Ok(false);
        }
        let request = Request::Discard {
            path: file.path.clone(),
            inode: file.inode,
            last: file.last,
        };
        call!(self, request, Response::Flag { value } => value)
    }
}
