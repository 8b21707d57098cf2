//! The writer of a block as the receiver sees it: a QUIC stream, or a front end of this shard.

use hadal_blockpool::PipelineError;
use hadal_env::Conn;
use hadal_proto::frame::Ack;
use hadal_quic::{AckSender, Frame, FrameReceiver};

/// Where the frames of a block come from.
pub trait FrameSource {
    /// The next frame. Frames are numbered from 0, and none is requested after the one that
    /// finishes the block. Cancel-safe.
    fn next_frame(&mut self) -> impl Future<Output = Result<Frame, PipelineError>>;
}

/// Where the acknowledgments of a block go.
pub trait AckSink {
    /// Sends one. The first has no sequence number and confirms the setup of the pipeline. One with
    /// a fault can come at any time, and is the last.
    fn send_ack(&mut self, ack: &Ack) -> impl Future<Output = Result<(), PipelineError>>;
}

impl<C: Conn> FrameSource for FrameReceiver<C> {
    async fn next_frame(&mut self) -> Result<Frame, PipelineError> {
        let frame = self
            .next()
            .await
            .map_err(|error| PipelineError::upstream(error.to_string()))?;
        frame.ok_or_else(|| {
            PipelineError::upstream("the writer ended the stream before the end of the block")
        })
    }
}

impl<C: Conn> AckSink for AckSender<C> {
    async fn send_ack(&mut self, ack: &Ack) -> Result<(), PipelineError> {
        self.send(ack)
            .await
            .map_err(|error| PipelineError::upstream(error.to_string()))
    }
}
