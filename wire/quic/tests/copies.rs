//! Checks that the transport makes only the copies listed in `nodes/architecture/network.md`.
//! Every copy needs a destination buffer, so this test counts allocated bytes and must run in its
//! own process.

#[allow(dead_code, reason = "the other tests use the rest")]
#[path = "quic/common.rs"]
mod common;

use bytes::Bytes;
use hadal_proto::ProtocolId;
use hadal_proto::frame::FrameKind;
use hadal_quic::transport::SAFE_MTU;
use hadal_quic::{Incoming, TransportOptions, accept, open_append};
use hadal_types::Role;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use std::alloc::System;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const FRAME_BYTES: usize = 1 << 20;
const FRAMES: usize = 8;

/// Returns the number of bytes allocated by `work`, divided by the payload size. The result is
/// rounded down to ignore bookkeeping overhead.
async fn count_copies(work: impl Future<Output = ()>) -> usize {
    let region = Region::new(ALLOCATOR);
    work.await;
    region.change().bytes_allocated / (FRAMES * FRAME_BYTES)
}

#[tokio::test]
async fn payload_is_copied_once_per_link_and_once_before_forwarding() {
    let options = TransportOptions {
        mtu: Some(SAFE_MTU),
        ..common::long_timeouts()
    };
    let pair = common::pair_with(Role::Datanode, &options).await;
    let opened = open_append(&pair.dialer, ProtocolId::Transfer, &0u64).await;
    let (mut sender, _acks) = opened.unwrap();
    let Incoming::Append(_, stream) = accept(&pair.listener).await.unwrap() else {
        panic!("expected an append stream");
    };
    let (mut receiver, _acks) = stream.into_parts();
    let mut frames = Vec::new();
    let payload = Bytes::from(vec![7; FRAME_BYTES]);
    let mut transfer = async |payload: &mut [Bytes]| {
        let sending = sender.send(FrameKind::Data, 0, 0, Bytes::new(), payload);
        let (sent, received) = futures_util::join!(sending, receiver.next());
        sent.and(Ok(received.unwrap().unwrap())).unwrap()
    };

    let first_link = count_copies(async {
        for _ in 0..FRAMES {
            frames.push(transfer(&mut [payload.clone()]).await);
        }
    });
    assert_eq!(first_link.await, 1);
    let second_link = count_copies(async {
        for frame in &mut frames {
            frame.join_small_pieces();
            transfer(&mut frame.payload).await;
        }
    });
    assert_eq!(second_link.await, 2);
}
