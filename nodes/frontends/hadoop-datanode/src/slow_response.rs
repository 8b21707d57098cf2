//! Keeps a client with a short socket timeout waiting for a slow operation.
//!
//! The protocol has no heartbeats before an operation's response, but a client's timeout restarts
//! with every byte. A late response is therefore announced with a fixed length, and begins with
//! padding that is sent bit by bit. The padding repeats the `status` field, of which Protocol
//! Buffers parsers keep the last value.

use crate::client::{Client, ClientError};
use bytes::{BufMut, BytesMut};
use hadal_env::{Sockets, until};
use hadal_hadoop::transfer::{BlockOpResponseProto, put_message};
use hadal_types::Tick;
use prost::Message;
use std::cell::Cell;
use std::pin::pin;

/// Well below the socket timeout that `hadal client-config` sets.
const INTERVAL_MS: u64 = 7_000;
/// After about a minute, which is Hadoop's default timeout, the client may give up.
const PADDINGS_MAX: usize = 8;
const PADDED_LEN: usize = 2_048;
/// The limit for each of the two strings in a padded response.
const TEXT_LEN_MAX: usize = 900;
/// `status: ERROR`, and the same with a two-byte varint.
const PADDING: &[u8] = &[0x08, 0x01];
const ODD_PADDING: &[u8] = &[0x08, 0x81, 0x00];

/// The response to an operation that may take long.
pub(crate) struct SlowResponse {
    due: Cell<Tick>,
    paddings: Cell<usize>,
}

impl SlowResponse {
    pub(crate) fn new(now: Tick) -> Self {
        Self {
            due: Cell::new(now.after_ms(INTERVAL_MS)),
            paddings: Cell::new(0),
        }
    }

    /// Returns the bytes that must be sent now, if any.
    pub(crate) fn poll_padding(&self, now: Tick) -> Option<BytesMut> {
        if now < self.due.get() {
            return None;
        }
        let mut out = BytesMut::new();
        if self.paddings.replace(self.paddings.get() + 1) == 0 {
            prost::encode_length_delimiter(PADDED_LEN, &mut out).expect("BytesMut grows as needed");
        }
        out.put_slice(PADDING);
        self.due.set(match self.paddings.get() {
            PADDINGS_MAX => Tick::NEVER,
            _ => now.after_ms(INTERVAL_MS),
        });
        Some(out)
    }

    /// Returns the bytes that complete the response.
    pub(crate) fn finish(&self, mut response: BlockOpResponseProto) -> BytesMut {
        let mut out = BytesMut::new();
        if self.paddings.get() == 0 {
            put_message(&mut out, &response);
            return out;
        }
        let texts = [&mut response.message, &mut response.first_bad_link];
        for text in texts.into_iter().flatten() {
            text.truncate(text.floor_char_boundary(TEXT_LEN_MAX));
        }
        let body = response.encode_to_vec();
        let missing = PADDED_LEN - self.paddings.get() * PADDING.len() - body.len();
        if !missing.is_multiple_of(PADDING.len()) {
            out.put_slice(ODD_PADDING);
        }
        while out.len() < missing {
            out.put_slice(PADDING);
        }
        out.put_slice(&body);
        out
    }

    /// Runs `work`, and sends padding meanwhile.
    pub(crate) async fn during<E: Sockets, T>(
        &self,
        client: &Client<E>,
        work: impl Future<Output = T>,
    ) -> T {
        let mut work = pin!(work);
        loop {
            if let Some(output) = until(client.env(), self.due.get(), &mut work).await {
                return output;
            }
            if let Some(padding) = self.poll_padding(client.env().now()) {
                // The work may change a replica, so it finishes even if the client is gone.
                drop(client.send(padding).await);
            }
        }
    }
}

/// Sends the response that `work` produces.
pub(crate) async fn respond_with<E: Sockets>(
    client: &Client<E>,
    work: impl Future<Output = BlockOpResponseProto>,
) -> Result<(), ClientError> {
    let slow = SlowResponse::new(client.env().now());
    let response = slow.during(client, work).await;
    client.send(slow.finish(response)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_hadoop::transfer::{Status, take_message};

    #[test]
    fn padded_response_decodes_like_a_plain_one() {
        for (seconds, text_len) in [(1, 0), (10, 0), (10, 1), (600, 2), (600, 5_000)] {
            let response = |len| BlockOpResponseProto::new(Status::Success, "x".repeat(len));
            let (slow, mut sent) = (SlowResponse::new(Tick(0)), BytesMut::new());
            for now in (0..seconds).map(|it| Tick::from_ms(it * 1_000)) {
                sent.put(slow.poll_padding(now).unwrap_or_default());
            }
            assert_eq!(sent.is_empty(), seconds == 1);
            sent.put(slow.finish(response(text_len)));
            let decoded = take_message(&mut sent, "response").unwrap();
            assert_eq!(decoded, Some(response(text_len.min(TEXT_LEN_MAX))));
            assert!(sent.is_empty());
        }
    }
}
