//! Files written under a temporary name and then renamed.

use crate::listing::entity_tag;
use bytes::Bytes;
use hadal_client::{Client, CreateOptions, FileWriter, Permissions, Result};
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

impl Target {
    pub(crate) async fn rename(self, client: &Client, from: &str, to: &str) -> Result<()> {
        match self {
            Self::Any => client.rename(from, to).await,
            Self::New => client.rename_new(from, to).await,
        }
    }
}

/// A temporary file in the same directory as its target. Dropping this value without calling
/// `publish` deletes the file.
pub(crate) struct Staged {
    client: Client,
    target: String,
    name: String,
    /// The stream that writes the file. `None` once the file has its final name.
    output: Option<FileWriter>,
}

impl Staged {
    /// Creates a temporary file for `target`, along with any missing parent directories.
    pub(crate) async fn create(client: &Client, target: String) -> Result<Self> {
        let directory = target
            .rsplit_once('/')
            .map_or("", |(directory, _)| directory);
        let name = format!("{directory}/{PREFIX}{}{SUFFIX}", Uuid::new_v4().simple());
        let options = CreateOptions::new()
            .permissions(Permissions::from_mode(0o644))
            .preallocate(true);
        let output = client.create_with(&name, &options).await?;
        Ok(Self {
            client: client.clone(),
            target,
            name,
            output: Some(output),
        })
    }

    fn output(&mut self) -> &mut FileWriter {
        self.output
            .as_mut()
            .expect("output is only taken when the file is consumed")
    }

    /// Bytes written so far.
    pub(crate) fn position(&self) -> u64 {
        self.output.as_ref().map_or(0, FileWriter::position)
    }

    /// Appends `bytes`. Like [`FileWriter::write_bytes`], this can be canceled partway
    /// through.
    pub(crate) async fn write(&mut self, bytes: Bytes) -> Result<()> {
        self.output().write_bytes(bytes).await
    }

    /// Closes the file and renames it to its final name.
    pub(crate) async fn publish(mut self, target: Target) -> Result<PutResult> {
        self.output().close().await?;
        let pinned = self.output().pinned_path().to_owned();
        let status = self.client.metadata(&pinned).await?;
        target
            .rename(&self.client, &self.name, &self.target)
            .await?;
        self.output = None;
        Ok(PutResult {
            e_tag: Some(entity_tag(&status)),
            version: None,
            extensions: Default::default(),
        })
    }

    /// Removes the file.
    pub(crate) async fn discard(mut self) -> Result<()> {
        if let Some(output) = self.output.take() {
            output.discard().await?;
        }
        Ok(())
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        let Some(output) = self.output.take() else {
            return;
        };
        // If there is no runtime, the process is exiting, and the file is left behind.
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(remove(self.name.clone(), output));
        }
    }
}

async fn remove(name: String, output: FileWriter) {
    if let Err(error) = output.discard().await {
        tracing::warn!("failed to remove temporary file {name}: {error}");
    }
}
