//! Writes and reads files over Hadoop's protocols. These files are tracked in the same model as all
//! other files, so the native client later reads them, appends to them and recovers their leases.

use super::super::durability::Witness;
use super::super::model::content;
use super::super::nodes::BLOCK_BYTES;
use super::Client;
use crate::daemons::{datanode_address, datanode_name};
use crate::hadoop::{self, Error, Writer};
use crate::report::Invariant;
use hadal_hadoop::exception;
use hadal_hadoop::hdfs::DatanodeInfoProto;

/// Class name suffixes of the exceptions that must never occur, regardless of faults.
const FORBIDDEN_EXCEPTIONS: [&str; 6] = [
    exception::FILE_NOT_FOUND,
    exception::ACCESS_CONTROL,
    ".FileAlreadyExistsException",
    ".AlreadyBeingCreatedException",
    ".ParentNotDirectoryException",
    ".LeaseExpiredException",
];

impl Client {
    fn java(&self) -> hadoop::Client {
        let user = self.ctx.handle.name(self.env.node());
        hadoop::Client::new(&self.env, &user, self.namenodes.clone())
    }

    /// Records the outcome of an operation that the NameNode has no reason to reject.
    fn outcome<T>(&self, description: &str, result: Result<T, Error>) -> Option<T> {
        let error = match result {
            Ok(value) => return Some(value),
            Err(error) => error,
        };
        tracing::info!("{description} over Hadoop's protocols: {error}");
        self.ctx.handle.count("hadoop operations failed", 1);
        if matches!(&error, Error::Remote { class, .. } if FORBIDDEN_EXCEPTIONS.iter().any(|end| class.ends_with(end)))
        {
            self.violate(
                Invariant::P1,
                &format!("{description} over Hadoop's protocols: {error}"),
            );
        }
        None
    }

    pub(super) async fn write_as_java(&mut self) -> Option<()> {
        let (id, path, replication) = self.new_file();
        let mut java = self.java();
        let created = java.create(&path, replication, BLOCK_BYTES).await;
        let mut writer = self.outcome(&format!("create {path}"), created)?;
        self.tree_mut().entry_mut(id).maybe_absent = false;
        let (length, mut written) = (self.file_length(), 0);
        while written < length {
            let part = self.rng.range(1, 70_000).min(length - written);
            let bytes = self.file(id, |file| {
                file.written = written + part;
                file.witness.is_last = false;
                content(file.number, written, part)
            });
            written += part;
            self.outcome(&format!("write {path}"), writer.write(&bytes).await)?;
            if self.rng.chance(1, 2) {
                self.flush_as_java(id, &path, &mut writer).await?;
                if self.rng.chance(1, 4) {
                    self.check_flushed_bytes_visible(id, &path).await;
                }
                if self.rng.chance(1, 8) {
                    self.ctx.handle.count("files left open", 1);
                    return None;
                }
            }
        }
        self.outcome(&format!("close {path}"), writer.close().await)?;
        self.ctx.handle.count("hadoop files closed", 1);
        self.file(id, |file| file.closed = true);
        Some(())
    }

    async fn flush_as_java(
        &mut self,
        id: usize,
        path: &str,
        writer: &mut Writer<'_>,
    ) -> Option<()> {
        let witness = Witness::before(&self.ctx.handle, &self.ctx.datanodes.borrow());
        let synced = self.rng.chance(1, 3);
        self.outcome(&format!("flush {path}"), writer.flush(synced).await)?;
        let pipeline: Vec<String> = writer.pipeline().iter().map(node_name).collect();
        self.ctx.handle.count("hadoop flushes acknowledged", 1);
        self.note_flush(id, synced, witness, &pipeline);
        Some(())
    }

    /// Reads all or part of a closed file.
    pub(super) async fn read_as_java(&mut self) -> Option<()> {
        let id = self.random_closed_file()?;
        let path = self.tree().path(id);
        let expected = self.file(id, |file| file.bytes());
        let mut range = 0..expected.len() as u64;
        if self.rng.chance(1, 2) {
            range.start = self.rng.range(0, range.end);
            range.end = self.rng.range(range.start, range.end);
        }
        let read = self.java().read(&path, range.clone()).await;
        if self.outcome(&format!("read {path}"), read)?
            != expected[range.start as usize..range.end as usize]
        {
            self.violate(
                Invariant::P5,
                &format!("range {range:?} of {path}, read over Hadoop's protocols, differs from what was written"),
            );
        }
        self.ctx.handle.count("hadoop reads", 1);
        Some(())
    }
}

pub(in crate::scenarios::cluster) fn node_name(node: &DatanodeInfoProto) -> String {
    let index = (0..).find(|index| datanode_address(*index).ip().to_string() == node.id.ip_addr);
    datanode_name(index.expect("the DataNode belongs to this cluster"))
}
