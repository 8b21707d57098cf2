//! `-appendToFile`: appends local files or standard input to a file.

use super::local_writer::LocalWriter;
use super::source::local_argument;
use crate::shell::context::Shell;
use crate::shell::failure::{At, Failure};
use crate::shell::fs::Reader;
use crate::shell::fs::path::PathData;
use bytes::Bytes;
use hadal_client::FileWriter;
use std::fs::File;

/// A file that is open for writing.
enum Output {
    Cluster(FileWriter),
    Local(LocalWriter),
}

impl Output {
    async fn write(&mut self, bytes: Bytes, display_path: &str) -> Result<(), Failure> {
        match self {
            Self::Cluster(stream) => stream.write_bytes(bytes).await.at(display_path),
            Self::Local(writer) => writer.write(bytes).await.at(display_path),
        }
    }
}

/// Runs `-appendToFile`.
pub(crate) async fn run(shell: &Shell) -> Result<(), Failure> {
    let (sources, last) = match &shell.args.args[..] {
        [sources @ .., last] if !sources.is_empty() => (sources, last),
        _ => return Err(Failure::Message("missing destination argument".into())),
    };
    let target = shell.expand_one(last).await?;
    if target.is_dir() {
        return Err(Failure::is_directory(&target.display_path));
    }
    // Open every source before touching the target.
    let mut readers = Vec::new();
    for source in sources {
        readers.push(match source.as_str() {
            "-" if sources.len() == 1 => Reader::standard_input(),
            "-" => {
                let problem = "stdin (-) must be the sole input argument when present";
                return Err(Failure::Message(problem.into()));
            }
            _ => open(source, &target).await?,
        });
    }
    let _unfinished = shell.interrupt.begin()?;
    if target.status.is_none() {
        match target.create_empty(true).await {
            // Another command just created the file, so append after its data.
            Err(Failure::Exists(_)) => {}
            created => created?,
        }
    }
    append(shell, readers, &target).await
}

async fn open(argument: &str, target: &PathData) -> Result<Reader, Failure> {
    let source = local_argument(argument).await?;
    // Appending a file to itself would never finish, because it would grow as it is read.
    if source.is_same(target) {
        return Err(Failure::between(
            &source.display_path,
            &target.display_path,
            "are identical",
        ));
    }
    Reader::open(&source).await
}

async fn append(shell: &Shell, readers: Vec<Reader>, target: &PathData) -> Result<(), Failure> {
    let mut output = match target.fs.client() {
        Some(client) => {
            let opened = match shell.args.has("n") {
                true => client.dfs.append_new_block(&target.path).await,
                false => client.dfs.append(&target.path).await,
            };
            Output::Cluster(opened.at(&target.display_path)?)
        }
        None => {
            let path = target.path.clone();
            Output::Local(LocalWriter::new(|| File::options().append(true).open(path)))
        }
    };
    let appended = shell.interrupt.unless_stopped(async {
        for mut reader in readers {
            while let Some(bytes) = reader.next().await? {
                output.write(bytes, &target.display_path).await?;
            }
        }
        Ok(())
    });
    let appended = appended.await;
    // On failure, keep the data appended so far, as Hadoop does, but still close the file.
    let closed = match output {
        Output::Cluster(mut stream) => stream.close().await.at(&target.display_path),
        Output::Local(writer) => writer.finish().await.at(&target.display_path).map(drop),
    };
    appended.and(closed)
}
