//! Checks that a slow reader on one stream does not block other streams on the same connection.

use crate::common::{long_timeouts, pair_with};
use bytes::Bytes;
use hadal_env::{Conn, RecvStream, SendStream};
use hadal_quic::{QuicConn, TransportOptions};
use hadal_types::Role;
use std::time::Duration;

/// A timeout that is long enough to expire only if there is a deadlock.
const DEADLOCK_TIMEOUT: Duration = Duration::from_secs(120);

/// Fills many streams that are never read, then sends the first byte on a stream that was opened
/// before them.
async fn overtake_full_streams(sender: &QuicConn, receiver: &QuicConn) {
    let (mut first, _other_half) = sender.open().await.unwrap();
    let window = Bytes::from(vec![7; long_timeouts().stream_window as usize]);
    let mut full = Vec::new();
    for _ in 0..16 {
        let (mut send, recv) = sender.open().await.unwrap();
        send.write_chunk(window.clone()).await.unwrap();
        full.push((send, recv));
    }
    first.write_chunk(Bytes::from_static(b"!")).await.unwrap();
    let (_other_half, mut first) = receiver.accept().await.unwrap();
    assert_eq!(first.read_chunk(1).await.unwrap().unwrap(), "!");
}

/// In practice, a stream goes unread when the next DataNode in its pipeline is slow, or when an
/// application stops reading an open file.
#[tokio::test]
async fn unread_streams_from_a_node_do_not_block_others() {
    let options = TransportOptions {
        user_window: 8 << 20,
        ..long_timeouts()
    };
    let nodes = pair_with(Role::Datanode, &options).await;
    let user = pair_with(Role::Client, &options).await;
    for (from, to) in [
        (&nodes.dialer, &nodes.listener),
        (&user.listener, &user.dialer),
    ] {
        let overtaken = tokio::time::timeout(DEADLOCK_TIMEOUT, overtake_full_streams(from, to));
        overtaken
            .await
            .expect("unread streams should not cause a deadlock");
    }
}
