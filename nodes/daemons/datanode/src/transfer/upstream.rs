//! The receiver's view of a block's writer, which is either a QUIC stream or a front end on this
//! shard.

use hadal_blockpool::PipelineError;
use hadal_env::{Conn, NetError, NetErrorKind};
use hadal_proto::frame::Ack;
use hadal_quic::{AckSender, Frame, FrameReceiver, StreamError};

/// The code with which a node resets its stream to the next one if a DataNode broke the pipeline.
pub(super) const NODE_FAILED: u64 = 1;

fn upstream_error(error: &NetError) -> PipelineError {
    let mut failure = PipelineError::upstream(error.to_string());
    if let NetErrorKind::Closed | NetErrorKind::Lost | NetErrorKind::Reset(NODE_FAILED) = error.kind
    {
        failure.fault.value = NODE_FAILED;
    }
    failure
}

/// Returns whether the previous node is gone, or has passed on the failure of a node.
pub(super) fn is_node_failure(failure: &PipelineError) -> bool {
    failure.bad_node.is_none() && failure.fault.value == NODE_FAILED
}

/// What a writer has sent next.
pub enum Arrival<T = Frame> {
    /// It has arrived in full.
    Whole(T),
    /// It needs this many bytes of memory, and stays in the transport until they are allowed.
    TooLarge(usize),
}

/// The source of a block's frames.
pub trait FrameSource {
    /// Returns the next frame. Frames are numbered from 0, and this is not called again after the
    /// frame that finishes the block. The source may buffer about `max_bytes`, and frees any larger
    /// buffer. This method is cancel safe.
    fn next_frame(
        &mut self,
        max_bytes: usize,
    ) -> impl Future<Output = Result<Arrival, PipelineError>>;

    /// Returns whether the writer is a Hadoop client on this host. Such programs tend to read their
    /// files soon, by short circuit and without read-ahead.
    fn is_local_hadoop_client(&self) -> bool {
        false
    }

    /// Limits the transport's receive window, or lifts the limit. Returns `false` if the window is
    /// fixed.
    fn limit_window(&mut self, _bytes: Option<usize>) -> bool {
        false
    }
}

/// The destination for a block's acks.
pub trait AckSink {
    /// Sends an ack. The first ack has no sequence number and confirms the pipeline setup. An ack
    /// with a fault can be sent at any time and is always the last.
    fn send_ack(&mut self, ack: &Ack) -> impl Future<Output = Result<(), PipelineError>>;
}

impl<C: Conn> FrameSource for FrameReceiver<C> {
    async fn next_frame(&mut self, max_bytes: usize) -> Result<Arrival, PipelineError> {
        let length = self.peek_length().await;
        if length > max_bytes {
            return Ok(Arrival::TooLarge(length));
        }
        let frame = self.next().await.map_err(|error| match error {
            StreamError::Net(error) => upstream_error(&error),
            other => PipelineError::upstream(other.to_string()),
        })?;
        frame.map(Arrival::Whole).ok_or_else(|| {
            PipelineError::upstream("the writer closed the stream before the end of the block")
        })
    }
}

impl<C: Conn> AckSink for AckSender<C> {
    async fn send_ack(&mut self, ack: &Ack) -> Result<(), PipelineError> {
        self.send(ack).await.map_err(|error| upstream_error(&error))
    }
}
