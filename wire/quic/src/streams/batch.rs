//! Sends a batch of small blocks, from a client or from one DataNode to the next.

use super::append::{AckReceiver, AppendSender};
use bytes::Bytes;
use futures_util::future::join;
use hadal_env::Conn;
use hadal_proto::frame::{APPEND_AUX_CAP, FrameKind};
use hadal_proto::transfer::BatchedBlock;
use hadal_proto::{Fault, FaultClass, encode_versioned};

/// A block of a batch, and its bytes.
pub type SmallBlock = (BatchedBlock, Vec<Bytes>);

/// Sends `blocks` on a stream whose header has announced them, and waits until all of their nodes have
/// finalized them. The caller must apply a timeout.
///
/// # Errors
/// After an error, any node may or may not have any of the blocks.
pub async fn send_batch<C: Conn>(
    sender: &mut AppendSender<C>,
    acks: &mut AckReceiver<C>,
    blocks: Vec<SmallBlock>,
) -> Result<(), Fault> {
    let broken = |reason: String| Fault::new(FaultClass::Retry, reason);
    let count = blocks.len() as u64;
    let send = async {
        for (block, mut data) in blocks {
            let aux = encode_versioned(&block, sender.version());
            if aux.len() > APPEND_AUX_CAP {
                sender.reset(0);
                return;
            }
            // The acks tell why the stream broke.
            if sender
                .send(FrameKind::Data, 0, 0, aux, &mut data)
                .await
                .is_err()
            {
                return;
            }
        }
        sender.finish();
    };
    let confirm = async {
        while let Some(ack) = acks.next().await.map_err(|it| broken(it.to_string()))? {
            if let Some(fault) = ack.fault {
                return Err(fault);
            }
            if ack.sequence.is_some_and(|it| it + 1 == count) {
                return Ok(());
            }
        }
        Err(broken("the DataNode closed the stream of a batch".into()))
    };
    join(send, confirm).await.1
}
