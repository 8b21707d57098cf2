//! Passes acknowledgements of the pipeline on to the client.

use crate::ack_book::{AckBook, Sent};
use crate::client::{ClientError, Output};
use crate::probe::first_dead;
use crate::status::Failure;
use bytes::BytesMut;
use hadal_hadoop::transfer::{PipelineAckProto, UNKNOWN_SEQNO, put_message};
use hadal_proto::{Fault, FaultClass};
use hadal_quic::{AckReceiver, QuicConn};
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// The most packets and flushes that wait for the pipeline. Java's client has 80 packets in flight.
const WAITING_MAX: usize = 4096;

/// Why a block was not completed.
pub(crate) enum Broken {
    /// The connection to the client ended.
    Client(ClientError),
    /// A node failed. `packet` is the first packet that was not acknowledged.
    Pipeline { failure: Failure, packet: i64 },
}

/// Acknowledges packets to the client until the end of the block. `sent` tells what is in flight, and `acknowledged` is
/// set to the last frame that the pipeline has acknowledged. While an acknowledgement is due, the pipeline may be
/// silent for `patience` at most.
pub(crate) async fn answer(
    acks: &mut AckReceiver<QuicConn>,
    output: &mut Output,
    mut sent: mpsc::Receiver<Sent>,
    acknowledged: &watch::Sender<Option<u64>>,
    targets: &[SocketAddr],
    patience: Duration,
) -> Result<(), Broken> {
    let nodes = targets.len() + 1;
    let mut book = AckBook::default();
    let mut is_all_sent = false;
    let mut deadline = Instant::now() + patience;
    // Like the deadline, probing starts over whenever the pipeline makes progress.
    let mut probing = pin!(first_dead(targets));
    loop {
        let due = book.poll_due();
        if !due.is_empty() {
            let mut out = BytesMut::new();
            for number in due {
                put_message(&mut out, &PipelineAckProto::new(number, nodes));
            }
            output.send(out).await.map_err(Broken::Client)?;
        }
        if is_all_sent && book.is_empty() {
            return Ok(());
        }
        let broken = |fault: Fault| Broken::Pipeline {
            failure: Failure::here(fault),
            packet: book.oldest().unwrap_or(UNKNOWN_SEQNO),
        };
        let ack = tokio::select! {
            // Entries of `sent` come first, so that a failure can name the packet.
            biased;
            next = sent.recv(), if !is_all_sent && book.len() < WAITING_MAX => {
                if book.is_empty() {
                    deadline = Instant::now() + patience;
                    probing.set(first_dead(targets));
                }
                match next {
                    Some(sent) => book.handle_sent(sent),
                    None => is_all_sent = true,
                }
                continue;
            }
            ack = acks.next() => ack,
            failure = &mut probing, if !book.is_empty() && !targets.is_empty() => {
                let packet = book.oldest().unwrap_or(UNKNOWN_SEQNO);
                return Err(Broken::Pipeline { failure, packet });
            }
            () = sleep_until(deadline), if !book.is_empty() => {
                let message = format!("nothing was acknowledged for {patience:?}");
                return Err(broken(Fault::new(FaultClass::Retry, message)));
            }
        };
        match ack {
            Ok(Some(ack)) => {
                if let Some(failure) = Failure::in_ack(&ack) {
                    let packet = book.oldest().unwrap_or(UNKNOWN_SEQNO);
                    return Err(Broken::Pipeline { failure, packet });
                }
                deadline = Instant::now() + patience;
                probing.set(first_dead(targets));
                // The first acknowledgement only says that the pipeline is set up.
                if let Some(sequence) = ack.sequence {
                    book.handle_ack(sequence);
                    acknowledged.send_replace(Some(sequence));
                }
            }
            Ok(None) => {
                let reason = "the pipeline ended before the block";
                return Err(broken(Fault::new(FaultClass::Retry, reason)));
            }
            Err(error) => return Err(broken(Fault::new(FaultClass::Retry, error.to_string()))),
        }
    }
}
