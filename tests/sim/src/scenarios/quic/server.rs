//! The server, which responds to calls, reads append streams and verifies the data it receives.

use super::{Ctx, Echo, certificates, endpoint, is_pattern, pattern, server_addr};
use crate::env::SimEnv;
use crate::report::Invariant;
use bytes::Bytes;
use hadal_env::{Clock, Conn, Env, Net, Random};
use hadal_proto::frame::{Ack, FrameKind};
use hadal_quic::{AppendReceiver, CallStream, Incoming, QuicConn, accept};

pub(super) async fn serve(ctx: Ctx, env: SimEnv) {
    let env = endpoint(&ctx, &env, server_addr(), &certificates().server, true);
    while let Some(conn) = env.quic().accept().await {
        if conn.peer().name != "alice" {
            let detail = format!("accepted a connection from {}", conn.peer());
            ctx.handle.violate(Invariant::P8, detail);
        }
        let (ctx, env) = (ctx.clone(), env.clone());
        env.clone().spawn("connection", async move {
            while let Ok(incoming) = accept(&conn).await {
                match incoming {
                    Incoming::Call(_, stream) => {
                        env.spawn("calls", calls(ctx.clone(), env.clone(), stream));
                    }
                    Incoming::Append(_, stream) => {
                        env.spawn("append", append(ctx.clone(), env.clone(), stream));
                    }
                    Incoming::Read(..) => unreachable!("no client opens a read stream"),
                }
            }
        });
    }
}

async fn pause(env: &SimEnv, max_ms: u64) {
    let ms = env.random_u64() % (max_ms + 1);
    env.sleep_until(env.now().after_ms(ms)).await;
}

/// Serves calls. A request is `{id: u64, response length: u32}` followed by padding. The response
/// is `{id: u64}` followed by the requested number of bytes.
async fn calls(ctx: Ctx, env: SimEnv, stream: CallStream<QuicConn>) {
    let (mut requests, response_driver) = stream.split::<Echo>();
    env.spawn("answers", response_driver);
    while let Some((request, responder)) = requests.next().await {
        let (ctx, now) = (ctx.clone(), env.clone());
        env.spawn("call", async move {
            let id = u64::from_le_bytes(
                request[..8]
                    .try_into()
                    .expect("the request starts with an ID"),
            );
            let length = u32::from_le_bytes(
                request[8..12]
                    .try_into()
                    .expect("the request contains a length"),
            );
            if !is_pattern(id, 12, &request[12..]) {
                let detail = format!("request {id:#x} arrived corrupted");
                ctx.handle.violate(Invariant::P5, detail);
            }
            *ctx.log.borrow_mut().executed.entry(id).or_default() += 1;
            pause(&now, 40).await;
            if ctx.is_planted("never-answer") && now.random_u64().is_multiple_of(50) {
                return std::future::pending().await;
            }
            if now.random_u64().is_multiple_of(16) {
                // Dropping the responder makes the caller retry.
                return drop(responder);
            }
            let id = id
                ^ u64::from(
                    ctx.is_planted("answer-another") && now.random_u64().is_multiple_of(50),
                );
            let answer = [
                Bytes::copy_from_slice(&id.to_le_bytes()),
                pattern(id, 8, length as usize),
            ];
            responder.answer(Ok(answer.concat().into()));
        });
    }
}

async fn append(ctx: Ctx, env: SimEnv, stream: AppendReceiver<QuicConn>) {
    let id: u64 = stream.header().expect("the header contains an ID");
    if ctx
        .log
        .borrow_mut()
        .streams
        .insert(id, Default::default())
        .is_some()
    {
        let detail = format!("stream {id:#x} was opened twice");
        ctx.handle.violate(Invariant::P5, detail);
    }
    let (mut frames, mut acks) = stream.into_parts();
    while let Ok(Some(frame)) = frames.next().await {
        if ctx.is_planted("lose-frame") && env.random_u64().is_multiple_of(100) {
            continue;
        }
        let length: usize = frame.payload.iter().map(Bytes::len).sum();
        let end = {
            let mut log = ctx.log.borrow_mut();
            let received = log
                .streams
                .get_mut(&id)
                .expect("the stream was inserted above");
            let is_valid = frame.head.offset == received.bytes
                && !received.finished
                && is_pattern(id, received.bytes, &frame.payload.concat());
            if !is_valid {
                let detail = format!(
                    "stream {id:#x}: frame {} ({length} bytes at offset {}) is corrupt or out of order, expected offset {}",
                    frame.head.sequence, frame.head.offset, received.bytes
                );
                ctx.handle.violate(Invariant::P5, detail);
            }
            received.bytes += length as u64;
            received.finished = frame.head.kind == FrameKind::Finish;
            received.bytes
        };
        ctx.handle.count("bytes read back", length as u64);
        // Stall occasionally, so that the sender has to wait for flow control credit.
        if env.random_u64().is_multiple_of(8) {
            pause(&env, 200).await;
        }
        let ahead = u64::from(ctx.is_planted("ack-too-much"));
        let ack = Ack::for_frame(frame.head.sequence, end + ahead);
        if acks.send(&ack).await.is_err() {
            return;
        }
    }
    acks.finish();
}
