//! A file that is being written over either protocol.

use super::workload::node_name;
use crate::env::SimEnv;
use crate::hadoop;
use hadal_client_core::{DfsOutputStream, SyncOptions};

pub(super) type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

pub(super) enum Output<'a> {
    Native(Box<DfsOutputStream<SimEnv>>),
    Java(Box<hadoop::Writer<'a>>),
}

impl Output<'_> {
    pub(super) async fn write(&mut self, bytes: &[u8]) -> Outcome {
        match self {
            Self::Native(stream) => Ok(stream.write_all(bytes).await?),
            Self::Java(writer) => Ok(writer.write(bytes).await?),
        }
    }

    pub(super) async fn flush(&mut self, sync: Option<SyncOptions>) -> Outcome {
        match (self, sync) {
            (Self::Native(stream), Some(options)) => Ok(stream.hsync_with(options).await?),
            (Self::Native(stream), None) => Ok(stream.hflush().await?),
            (Self::Java(writer), _) => Ok(writer.flush(sync.is_some()).await?),
        }
    }

    pub(super) async fn close(self) -> Outcome {
        match self {
            Self::Native(mut stream) => Ok(stream.close().await?),
            Self::Java(writer) => Ok(writer.close().await?),
        }
    }

    pub(super) fn pipeline(&self) -> Vec<String> {
        match self {
            Self::Native(stream) => stream.pipeline_nodes(),
            Self::Java(writer) => writer.pipeline().iter().map(node_name).collect(),
        }
    }
}
