//! Writes a file the way Java's `DataStreamer` does, including pipeline recovery. Unlike
//! `DataStreamer`, this writer does nothing between flushes, and replaces failed DataNodes only on
//! request.

use super::client::Client;
use super::connection::{Connection, Error, JAVA_CHECKSUM, header_of, write_request};
use hadal_env::{Random, Runtime, pause};
use hadal_hadoop::client::{
    AbandonBlockRequestProto, AddBlockRequestProto, AppendRequestProto, AppendResponseProto,
    CompleteRequestProto, CreateFlag, CreateRequestProto, EmptyProto, FileResponseProto, FlagProto,
    FsyncRequestProto, GetAdditionalDatanodeRequestProto, LocatedBlockResponseProto,
    UpdateBlockForPipelineRequestProto, UpdatePipelineRequestProto,
};
use hadal_hadoop::hdfs::{
    DatanodeInfoProto, ExtendedBlockProto, FsPermissionProto, LocatedBlockProto,
};
use hadal_hadoop::transfer::{
    BlockConstructionStage, OpTransferBlockProto, OpWriteBlockProto, Operation, PacketHeaderProto,
    PipelineAckProto, Status,
};
use std::io;

/// Maximum amount of data per packet.
const PACKET_BYTES: usize = 126 * CHUNK;
const CHUNK: usize = JAVA_CHECKSUM.chunk() as usize;
/// How many times to try setting up a pipeline for a new block or completing the file.
const ATTEMPTS: usize = 5;

/// A file that is open for writing.
pub struct Writer<'a> {
    client: &'a mut Client,
    path: String,
    file_id: Option<u64>,
    block_size: usize,
    replication: usize,
    /// The partial block that an append continues, until its pipeline has been set up.
    reopened: Option<LocatedBlockProto>,
    /// The most recently finished block.
    previous: Option<ExtendedBlockProto>,
    /// The bytes of the current block, with zeros for those from before an append.
    data: Vec<u8>,
    pipeline: Option<Pipeline>,
    replaces_nodes: bool,
    /// The nodes that have been dropped from any of the file's pipelines.
    failed: Vec<DatanodeInfoProto>,
}

struct Pipeline {
    /// The block being written. Its locations list the nodes that remain in the pipeline.
    block: LocatedBlockProto,
    connection: Connection,
    /// The length of the block before an append. The writer does not know those bytes.
    base: usize,
    acked: usize,
    seqno: i64,
}

/// What a packet asks the DataNode to do after storing its data.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PacketAction {
    Flush,
    Sync,
    LastInBlock,
}

impl Client {
    /// Creates a file in an existing directory.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::call`].
    pub async fn create(
        &mut self,
        path: &str,
        replication: u16,
        block_size: u64,
    ) -> Result<Writer<'_>, Error> {
        let request = CreateRequestProto {
            src: path.into(),
            masked: FsPermissionProto { perm: 0o644 },
            client_name: self.name.clone(),
            create_flag: CreateFlag::CREATE,
            replication: replication.into(),
            block_size,
            ..CreateRequestProto::default()
        };
        let created: FileResponseProto = self.call("create", &request).await?;
        let status = created.fs.expect("the response has a file status");
        Ok(self.writer(path, status.file_id, replication, block_size))
    }

    /// Reopens a file that was created with these parameters.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::call`].
    pub async fn append(
        &mut self,
        path: &str,
        replication: u16,
        block_size: u64,
    ) -> Result<Writer<'_>, Error> {
        let request = AppendRequestProto {
            src: path.into(),
            client_name: self.name.clone(),
            flag: None,
        };
        let appended: AppendResponseProto = self.call("append", &request).await?;
        let status = appended.stat.expect("the response has a file status");
        let mut writer = self.writer(path, status.file_id, replication, block_size);
        if let Some(block) = appended.block {
            writer.data = vec![0; block.b.block().length as usize];
            writer.reopened = Some(block);
        }
        Ok(writer)
    }

    fn writer(
        &mut self,
        path: &str,
        file_id: Option<u64>,
        replication: u16,
        block_size: u64,
    ) -> Writer<'_> {
        Writer {
            client: self,
            path: path.into(),
            file_id,
            block_size: block_size as usize,
            replication: replication.into(),
            reopened: None,
            previous: None,
            data: Vec::new(),
            pipeline: None,
            replaces_nodes: false,
            failed: Vec::new(),
        }
    }
}

#[expect(
    clippy::missing_errors_doc,
    reason = "every method fails if the NameNode rejects a call or no DataNode is left"
)]
impl Writer<'_> {
    /// Returns the DataNodes in the current pipeline. The list is empty between blocks.
    #[must_use]
    pub fn pipeline(&self) -> &[DatanodeInfoProto] {
        self.pipeline
            .as_ref()
            .map_or(&[], |pipeline| &pipeline.block.locs)
    }

    /// Makes the writer fail unless it can replace each DataNode that it drops, as Java's client
    /// does by default after an `hflush` at replication 3. Its settings may allow fewer nodes.
    #[must_use]
    pub fn replacing_nodes(self) -> Self {
        Self {
            replaces_nodes: true,
            ..self
        }
    }

    /// Appends bytes to the file.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), Error> {
        while !bytes.is_empty() {
            let (part, rest) = bytes.split_at(bytes.len().min(self.block_size - self.data.len()));
            self.data.extend_from_slice(part);
            bytes = rest;
            if self.data.len() == self.block_size {
                self.end_block().await?;
            }
        }
        Ok(())
    }

    /// Performs an `hsync` if `sync` is true, or an `hflush` otherwise.
    pub async fn flush(&mut self, sync: bool) -> Result<(), Error> {
        if self.data.is_empty() {
            return Ok(());
        }
        self.push(if sync {
            PacketAction::Sync
        } else {
            PacketAction::Flush
        })
        .await
    }

    /// Tells the NameNode the length, as Java's client does after the first flush of each block.
    pub async fn record_length(&mut self) -> Result<(), Error> {
        let request = FsyncRequestProto {
            src: self.path.clone(),
            client: self.client.name.clone(),
            last_block_length: (!self.data.is_empty()).then_some(self.data.len() as i64),
            file_id: self.file_id,
        };
        self.client.call::<EmptyProto>("fsync", &request).await?;
        Ok(())
    }

    /// Closes the file.
    pub async fn close(mut self) -> Result<(), Error> {
        if !self.data.is_empty() {
            self.end_block().await?;
        }
        let request = CompleteRequestProto {
            src: self.path,
            client_name: self.client.name.clone(),
            last: self.previous,
            file_id: self.file_id,
        };
        for _ in 0..ATTEMPTS {
            if self
                .client
                .call::<FlagProto>("complete", &request)
                .await?
                .result
            {
                return Ok(());
            }
            pause(&self.client.env, 800).await;
        }
        Err(io::Error::other("the last block has too few replicas").into())
    }

    /// Allocates another block from the NameNode. The caller is responsible for writing it.
    pub async fn add_block(
        &mut self,
        exclude: &[DatanodeInfoProto],
    ) -> Result<LocatedBlockProto, Error> {
        let request = AddBlockRequestProto {
            src: self.path.clone(),
            client_name: self.client.name.clone(),
            previous: self.previous.clone(),
            exclude_nodes: exclude.to_vec(),
            file_id: self.file_id,
            ..AddBlockRequestProto::default()
        };
        let added: LocatedBlockResponseProto = self.client.call("addBlock", &request).await?;
        Ok(added.block)
    }

    async fn end_block(&mut self) -> Result<(), Error> {
        // The Java client only sends the last packet after all the others have been acknowledged.
        self.push(PacketAction::Flush).await?;
        self.push(PacketAction::LastInBlock).await?;
        let mut block = self
            .pipeline
            .take()
            .expect("the pipeline was just used")
            .block
            .b;
        block.num_bytes = Some(std::mem::take(&mut self.data).len() as u64);
        self.previous = Some(block);
        Ok(())
    }

    /// Sends all unacknowledged data, retrying until it is acknowledged.
    async fn push(&mut self, action: PacketAction) -> Result<(), Error> {
        let mut pipeline = match self.pipeline.take() {
            Some(pipeline) => pipeline,
            None => self.new_pipeline().await?,
        };
        // Vary the packet size, since real clients use different sizes.
        let packet_bytes = [PACKET_BYTES, 16 * CHUNK][self.client.env.random_u64() as usize % 2];
        while let Err(bad_index) = pipeline.send(&self.data, packet_bytes, action).await {
            let stage = match action {
                PacketAction::LastInBlock => BlockConstructionStage::PipelineCloseRecovery,
                _ => BlockConstructionStage::PipelineSetupStreamingRecovery,
            };
            pipeline.block.b.num_bytes = Some(pipeline.acked as u64);
            pipeline.connection = self
                .resume(&mut pipeline.block, Some(bad_index), stage)
                .await?;
            self.client.env.count_event("hadoop pipeline recoveries");
            if action == PacketAction::LastInBlock {
                break;
            }
        }
        self.pipeline = Some(pipeline);
        Ok(())
    }

    async fn new_pipeline(&mut self) -> Result<Pipeline, Error> {
        if let Some(mut block) = self.reopened.take() {
            let (base, stage) = (
                block.b.block().length as usize,
                BlockConstructionStage::PipelineSetupAppend,
            );
            return Ok(Pipeline {
                connection: self.resume(&mut block, None, stage).await?,
                block,
                base,
                acked: base,
                seqno: 0,
            });
        }
        let mut exclude = Vec::new();
        for _ in 0..ATTEMPTS {
            let block = self.add_block(&exclude).await?;
            match self
                .set_up(&block, write_request(&block, JAVA_CHECKSUM))
                .await
            {
                Ok(connection) => {
                    return Ok(Pipeline {
                        block,
                        connection,
                        base: 0,
                        acked: 0,
                        seqno: 0,
                    });
                }
                Err(bad_index) => exclude.push(block.locs[bad_index].clone()),
            }
            let request = AbandonBlockRequestProto {
                b: block.b,
                src: self.path.clone(),
                holder: self.client.name.clone(),
                file_id: self.file_id,
            };
            self.client
                .call::<EmptyProto>("abandonBlock", &request)
                .await?;
        }
        Err(io::Error::other("cannot set up a pipeline").into())
    }

    /// Sets up a pipeline. On failure, returns the index of the bad node.
    async fn set_up(
        &self,
        block: &LocatedBlockProto,
        request: OpWriteBlockProto,
    ) -> Result<Connection, usize> {
        let mut connection = self
            .client
            .dial(&block.locs[0])
            .await
            .map_err(|_| 0_usize)?;
        connection.set_pipeline_length(block.locs.len());
        match connection
            .request(&Operation::WriteBlock(Box::new(request)))
            .await
        {
            Ok(_) => Ok(connection),
            Err(Error::Refused(response)) => {
                let link = |node: &DatanodeInfoProto| {
                    Some(format!("{}:{}", node.id.ip_addr, node.id.xfer_port))
                };
                Err(block
                    .locs
                    .iter()
                    .position(|node| link(node) == response.first_bad_link)
                    .unwrap_or(0))
            }
            Err(_) => Err(0),
        }
    }

    /// Follows `DataStreamer.addDatanode2ExistingPipeline`.
    async fn add_datanode(&mut self, block: &mut LocatedBlockProto) -> Result<(), Error> {
        let mut request = GetAdditionalDatanodeRequestProto {
            src: self.path.clone(),
            blk: block.b.clone(),
            existings: block.locs.clone(),
            excludes: self.failed.clone(),
            num_additional_nodes: 1,
            client_name: self.client.name.clone(),
            existing_storage_uuids: block.storage_ids.clone(),
            file_id: self.file_id,
        };
        for tried in 0..3 {
            let added: LocatedBlockResponseProto =
                self.client.call("getAdditionalDatanode", &request).await?;
            let added = LocatedBlockProto {
                b: block.b.clone(),
                ..added.block
            };
            let is_new = |node: &DatanodeInfoProto| block.locs.iter().all(|it| it.id != node.id);
            let new = added.locs.iter().position(is_new);
            let Some(new) = new.filter(|_| added.locs.len() > block.locs.len()) else {
                if self
                    .client
                    .settings
                    .is_some_and(|it| block.locs.len() >= it.pipeline_min)
                {
                    return Ok(());
                }
                break;
            };
            let operation = Operation::TransferBlock(Box::new(OpTransferBlockProto {
                header: header_of(&added),
                targets: vec![added.locs[new].clone()],
                target_storage_types: vec![added.storage_types[new]],
                target_storage_ids: vec![added.storage_ids[new].clone()],
            }));
            let source = &block.locs[tried % block.locs.len()];
            if let Ok(mut connection) = self.client.dial(source).await
                && connection.request(&operation).await.is_ok()
            {
                *block = added;
                return Ok(());
            }
            request.excludes.push(added.locs[new].clone());
        }
        Err(io::Error::other("failed to replace a bad DataNode").into())
    }

    /// Sets up a pipeline for an existing block, without the node at index `bad_index`, using a new
    /// generation stamp.
    async fn resume(
        &mut self,
        block: &mut LocatedBlockProto,
        mut bad_index: Option<usize>,
        mut stage: BlockConstructionStage,
    ) -> Result<Connection, Error> {
        let (acked, client_name) = (block.b.block().length, self.client.name.clone());
        let is_append = stage == BlockConstructionStage::PipelineSetupAppend;
        let sent = if is_append {
            acked
        } else {
            self.data.len() as u64
        };
        let (connection, stamp) = loop {
            if let Some(index) = bad_index {
                self.failed.push(block.locs.remove(index));
                block.storage_ids.remove(index);
                if is_append {
                    stage = BlockConstructionStage::PipelineSetupAppendRecovery;
                }
            }
            if block.locs.is_empty() {
                return Err(io::Error::other("all DataNodes are bad").into());
            }
            if self.replaces_nodes && block.locs.len() < self.replication {
                self.add_datanode(block).await?;
            }
            let request = UpdateBlockForPipelineRequestProto {
                block: block.b.clone(),
                client_name: client_name.clone(),
            };
            let updated: LocatedBlockResponseProto =
                self.client.call("updateBlockForPipeline", &request).await?;
            block.block_token = updated.block.block_token;
            let request = OpWriteBlockProto {
                stage: stage.into(),
                min_bytes_rcvd: acked,
                max_bytes_rcvd: sent,
                latest_generation_stamp: updated.block.b.generation_stamp,
                ..write_request(block, JAVA_CHECKSUM)
            };
            match self.set_up(block, request).await {
                Ok(connection) => break (connection, updated.block.b.generation_stamp),
                Err(other) => bad_index = Some(other),
            }
        };
        let old_block = block.b.clone();
        block.b.generation_stamp = stamp;
        let request = UpdatePipelineRequestProto {
            client_name,
            old_block,
            new_block: block.b.clone(),
            new_nodes: block.locs.iter().map(|node| node.id.clone()).collect(),
            storage_ids: block.storage_ids.clone(),
        };
        self.client
            .call::<EmptyProto>("updatePipeline", &request)
            .await?;
        Ok(connection)
    }
}

impl Pipeline {
    /// Sends the unacknowledged part of `data` and waits for the acknowledgments. On failure,
    /// returns the index of the bad node.
    async fn send(
        &mut self,
        data: &[u8],
        packet_bytes: usize,
        action: PacketAction,
    ) -> Result<(), usize> {
        // If the acknowledged data ends in a partial chunk, resend that chunk along with the new
        // bytes.
        let mut start = if self.acked < data.len() {
            self.base.max(self.acked - self.acked % CHUNK)
        } else {
            self.acked
        };
        let mut sent = Vec::new();
        while sent.is_empty() || start < data.len() {
            // An append first completes the chunk that it starts in.
            let room = match start % CHUNK {
                0 => packet_bytes,
                used => CHUNK - used,
            };
            let end = (start + room).min(data.len());
            let header = PacketHeaderProto {
                offset_in_block: start as i64,
                seqno: self.seqno,
                last_packet_in_block: action == PacketAction::LastInBlock,
                sync_block: Some(action == PacketAction::Sync && end == data.len()),
                ..PacketHeaderProto::default()
            };
            let part = &data[start..end];
            // Ignore send errors, because the acknowledgments may still identify the bad node.
            drop(
                self.connection
                    .send_packet(header, &JAVA_CHECKSUM.compute(part), part)
                    .await,
            );
            sent.push((self.seqno, end));
            (start, self.seqno) = (end, self.seqno + 1);
        }
        for (seqno, end) in sent {
            let ack = self.connection.ack().await.map_err(|_| 0_usize)?;
            if let Some(bad_index) = ack
                .reply
                .iter()
                .position(|reply| *reply != i32::from(Status::Success))
            {
                return Err(bad_index);
            }
            assert_eq!(ack, PipelineAckProto::new(seqno, self.block.locs.len()));
            self.acked = end;
        }
        Ok(())
    }
}
