//! Files written under a temporary name and then renamed.

use crate::listing::entity_tag;
use bytes::Bytes;
use hadal_client_core::{
    ClientError, CreateOptions, Dfs, DfsOutputStream, TokioRuntime, WrittenFile, inode_path,
};
use object_store::PutResult;
use tokio::runtime::Handle;
use uuid::Uuid;

/// The prefix and suffix of temporary file names. Hadoop applications skip files whose names start
/// with a dot, and `hdfs dfs -put` uses the same suffix.
const PREFIX: &str = ".";
const SUFFIX: &str = "._COPYING_";

/// Returns whether `name` belongs to an upload in progress.
pub(crate) fn is_staged(name: &str) -> bool {
    name.starts_with(PREFIX) && name.ends_with(SUFFIX)
}

/// Whether the target may already exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Target {
    /// Replace any existing object.
    Any,
    /// Fail if the object exists.
    New,
}

/// A temporary file in the same directory as its target. Dropping this value without calling
/// `publish` deletes the file.
pub(crate) struct Staged {
    dfs: Dfs,
    target: String,
    name: String,
    /// The stream that writes the file. `None` once the file has its final name.
    output: Option<DfsOutputStream<TokioRuntime>>,
}

impl Staged {
    /// Creates a temporary file for `target`, along with any missing parent directories.
    pub(crate) async fn create(dfs: &Dfs, target: String) -> Result<Self, ClientError> {
        let directory = target
            .rsplit_once('/')
            .map_or("", |(directory, _)| directory);
        let name = format!("{directory}/{PREFIX}{}{SUFFIX}", Uuid::new_v4().simple());
        let options = CreateOptions {
            first_block: true,
            ..CreateOptions::default()
        };
        let output = dfs.create(&name, &options).await?;
        Ok(Self {
            dfs: dfs.clone(),
            target,
            name,
            output: Some(output),
        })
    }

    fn output(&mut self) -> &mut DfsOutputStream<TokioRuntime> {
        self.output
            .as_mut()
            .expect("output is only taken when the file is consumed")
    }

    /// Bytes written so far.
    pub(crate) fn position(&self) -> u64 {
        self.output.as_ref().map_or(0, DfsOutputStream::position)
    }

    /// Appends `bytes`. Like [`DfsOutputStream::write_bytes`], this can be canceled partway
    /// through.
    pub(crate) async fn write(&mut self, bytes: Bytes) -> Result<(), ClientError> {
        self.output().write_bytes(bytes).await
    }

    /// Closes the file and renames it to its final name.
    pub(crate) async fn publish(mut self, target: Target) -> Result<PutResult, ClientError> {
        self.output().close().await?;
        let inode = self.output().written_file().inode;
        let status = self.dfs.file_status(&inode_path(inode)).await?;
        let overwrite = target == Target::Any;
        self.dfs.rename(&self.name, &self.target, overwrite).await?;
        self.output = None;
        Ok(PutResult {
            e_tag: Some(entity_tag(&status)),
            version: None,
            extensions: Default::default(),
        })
    }

    /// Removes the file.
    pub(crate) async fn discard(mut self) -> Result<(), ClientError> {
        if let Some(output) = self.output.take() {
            let file = output.written_file();
            drop(output);
            self.dfs.discard(&file).await?;
        }
        Ok(())
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        let Some(output) = self.output.take() else {
            return;
        };
        let file = output.written_file();
        drop(output);
        // If there is no runtime, the process is exiting, and the file is left behind.
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(remove(self.dfs.clone(), file));
        }
    }
}

async fn remove(dfs: Dfs, file: WrittenFile) {
    if let Err(error) = dfs.discard(&file).await {
        tracing::warn!("failed to remove temporary file {}: {error}", file.path);
    }
}
