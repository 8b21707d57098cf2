//! The append stream from the writer to the first DataNode of a pipeline: frames go out, acknowledgements come back.

use crate::checksum;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{Either, select};
use hadal_datastream::{BlockStream, Packet};
use hadal_env::{Conn, Net, NetError, Runtime, until};
use hadal_proto::FaultClass;
use hadal_proto::frame::{Ack, FLAG_HSYNC, FrameKind};
use hadal_quic::{AckReceiver, AppendSender, OpenedPipeline};
use std::pin::pin;

/// How long to wait for the reason that a node may have sent before it stopped taking frames.
const REASON_WAIT_MS: u64 = 500;

type NetConn<R> = <<R as Runtime>::Net as Net>::Conn;

/// Why the stream failed: the pipeline index of the node at fault, if known, and the reason.
pub(super) struct Failure {
    pub(super) bad_node: Option<usize>,
    pub(super) reason: String,
    pub(super) kind: FailureKind,
}

/// Failures that are not simply the fault of a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureKind {
    Usual,
    /// The node announced its restart.
    Restarting,
    /// The node does not accept the block token, which may have expired.
    Token,
    /// The node has another number of shards than the writer knows of.
    WrongShard,
}

impl Failure {
    pub(super) fn unknown(reason: String) -> Self {
        Self {
            bad_node: None,
            reason,
            kind: FailureKind::Usual,
        }
    }

    /// The first node of the pipeline is to blame.
    pub(super) fn of_first(reason: String) -> Self {
        Self {
            bad_node: Some(0),
            ..Self::unknown(reason)
        }
    }

    pub(super) fn net(error: &NetError) -> Self {
        Self::unknown(error.to_string())
    }

    fn silence(timeout_ms: u64) -> Self {
        Self::unknown(format!("nothing sent or acknowledged for {timeout_ms} ms"))
    }
}

/// A frame to send.
pub(super) struct OutFrame {
    kind: FrameKind,
    flags: u8,
    offset: u64,
    aux: Bytes,
    pieces: Vec<Bytes>,
}

impl OutFrame {
    /// A packet, with a checksum for each `chunk` bytes.
    pub(super) fn data(packet: &Packet, chunk: usize) -> Self {
        Self {
            aux: checksum::compute(&packet.pieces, chunk),
            pieces: packet.pieces.clone(),
            ..Self::bare(FrameKind::Data, packet.offset)
        }
    }

    /// A frame without data.
    pub(super) fn bare(kind: FrameKind, offset: u64) -> Self {
        Self {
            kind,
            flags: 0,
            offset,
            aux: Bytes::new(),
            pieces: Vec::new(),
        }
    }
}

/// An open append stream. Each acknowledgement goes to the [`BlockStream`], which is an argument of every method that
/// may receive one.
pub(super) struct AppendStream<R: Runtime> {
    runtime: R,
    /// The stream has failed when nothing moved for so long.
    silence_ms: u64,
    sender: AppendSender<NetConn<R>>,
    acks: Acks<NetConn<R>>,
}

impl<R: Runtime> AppendStream<R> {
    /// Takes over a stream that was just opened. Fails if the pipeline has refused it already.
    pub(super) fn new(
        runtime: R,
        silence_ms: u64,
        opened: OpenedPipeline<NetConn<R>>,
        block: &mut BlockStream,
    ) -> Result<Self, Failure> {
        let mut acks = Acks {
            receiver: opened.acks,
            end: None,
            newest: None,
        };
        if let Some(ack) = opened.first_ack {
            acks.take(block, Ok(Some(ack)))?;
        }
        Ok(Self {
            runtime,
            silence_ms,
            sender: opened.sender,
            acks,
        })
    }

    /// Gives the stream up.
    pub(super) fn reset(&mut self) {
        self.sender.reset(0);
    }

    /// Waits, without a limit, until the pipeline says that it is set up.
    pub(super) async fn established(&mut self, block: &mut BlockStream) -> Result<(), Failure> {
        let ack = self.acks.receiver.next().await;
        self.acks.take(block, ack)
    }

    /// Sends one frame and returns its sequence number. Reads acknowledgements meanwhile, so a failed stream is noticed
    /// even if the receiver takes no more bytes, and so is one on which nothing moves in either direction.
    pub(super) async fn send(
        &mut self,
        block: &mut BlockStream,
        mut frame: OutFrame,
    ) -> Result<u64, Failure> {
        let (runtime, acks) = (&self.runtime, &mut self.acks);
        let pieces = &mut frame.pieces;
        let sending = self
            .sender
            .send(frame.kind, frame.flags, frame.offset, frame.aux, pieces);
        let mut sending = pin!(sending);
        loop {
            let deadline = runtime.now().after_ms(self.silence_ms);
            let ack = {
                let next = pin!(acks.receiver.next());
                match until(runtime, deadline, select(sending.as_mut(), next)).await {
                    Some(Either::Left((Ok(sequence), _))) => return Ok(sequence),
                    Some(Either::Left((Err(error), _))) => Err(Failure::net(&error)),
                    Some(Either::Right((ack, _))) => Ok(ack),
                    None => return Err(Failure::silence(self.silence_ms)),
                }
            };
            match ack {
                Ok(ack) => acks.take(block, ack)?,
                Err(failure) => return Err(acks.reason_before_end(runtime, block, failure).await),
            }
            if block.is_finished() {
                return sending.await.map_err(|error| Failure::net(&error));
            }
        }
    }

    /// Sends the end-of-block frame. No frame follows it. With `durable`, the nodes sync the block to their disks.
    pub(super) async fn send_end(
        &mut self,
        block: &mut BlockStream,
        length: u64,
        durable: bool,
    ) -> Result<(), Failure> {
        // Set before the frame is sent: its acknowledgement may arrive while it is being sent.
        self.acks.end = Some(self.sender.next_sequence());
        let end = OutFrame {
            flags: if durable { FLAG_HSYNC } else { 0 },
            ..OutFrame::bare(FrameKind::Finish, length)
        };
        self.send(block, end).await?;
        self.sender.finish();
        Ok(())
    }

    /// Takes the acknowledgements that have already arrived.
    pub(super) fn take_arrived(&mut self, block: &mut BlockStream) -> Result<(), Failure> {
        while !block.is_finished()
            && let Some(ack) = self.acks.receiver.next().now_or_never()
        {
            self.acks.take(block, ack)?;
        }
        Ok(())
    }

    /// Takes acknowledgements until `done`.
    pub(super) async fn acknowledged(
        &mut self,
        block: &mut BlockStream,
        done: impl Fn(&Self, &BlockStream) -> bool,
    ) -> Result<(), Failure> {
        loop {
            self.take_arrived(block)?;
            if done(self, block) {
                return Ok(());
            }
            let deadline = self.runtime.now().after_ms(self.silence_ms);
            match until(&self.runtime, deadline, self.acks.receiver.next()).await {
                Some(ack) => self.acks.take(block, ack)?,
                None => return Err(Failure::silence(self.silence_ms)),
            }
        }
    }

    /// Whether the frame with this sequence number is acknowledged.
    pub(super) fn has_acked(&self, sequence: u64) -> bool {
        self.acks.newest.is_some_and(|newest| newest >= sequence)
    }
}

/// The way back.
struct Acks<C: Conn> {
    receiver: AckReceiver<C>,
    /// Sequence number of the end-of-block frame.
    end: Option<u64>,
    /// Sequence number of the newest frame that is acknowledged.
    newest: Option<u64>,
}

impl<C: Conn> Acks<C> {
    /// Passes what was received on to the block.
    fn take(
        &mut self,
        block: &mut BlockStream,
        received: Result<Option<Ack>, NetError>,
    ) -> Result<(), Failure> {
        let ack = match received {
            Ok(Some(ack)) => ack,
            Ok(None) => {
                return Err(Failure::unknown("the pipeline ended the stream".into()));
            }
            Err(error) => return Err(Failure::net(&error)),
        };
        if let Some(fault) = ack.fault {
            return Err(Failure {
                bad_node: ack.bad_node.map(usize::from),
                kind: match fault.class {
                    FaultClass::Restarting => FailureKind::Restarting,
                    FaultClass::InvalidToken => FailureKind::Token,
                    FaultClass::WrongShard => FailureKind::WrongShard,
                    _ => FailureKind::Usual,
                },
                reason: fault.message,
            });
        }
        let Some(sequence) = ack.sequence else {
            block.handle_established();
            return Ok(());
        };
        if let Some(slow) = block.handle_slow(ack.slow_nodes) {
            return Err(Failure {
                bad_node: Some(slow),
                ..Failure::unknown("the node calls itself slow".into())
            });
        }
        self.newest = Some(sequence);
        let taken = match self.end {
            Some(end) if sequence >= end => block.handle_end_ack(ack.offset),
            _ => block.handle_ack(ack.offset),
        };
        taken.map_err(|error| Failure::unknown(error.to_string()))
    }

    /// A node that stopped taking frames may have said before why, and which node is to blame. Waits for that, and
    /// falls back to `failure`.
    async fn reason_before_end<R: Runtime>(
        &mut self,
        runtime: &R,
        block: &mut BlockStream,
        failure: Failure,
    ) -> Failure {
        let deadline = runtime.now().after_ms(REASON_WAIT_MS);
        while !block.is_finished()
            && let Some(ack) = until(runtime, deadline, self.receiver.next()).await
        {
            match self.take(block, ack) {
                Ok(()) => {}
                Err(said) if said.bad_node.is_some() => return said,
                Err(_) => break,
            }
        }
        failure
    }
}
