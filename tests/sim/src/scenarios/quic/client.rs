//! The clients, which run sessions that combine calls with an append stream. Every operation is
//! checked against a timeout.

use super::{
    CLIENTS, Ctx, Echo, FRAME, certificates, client_addr, endpoint, is_pattern, options, pattern,
    server_addr,
};
use crate::env::SimEnv;
use crate::report::Invariant;
use bytes::Bytes;
use futures_util::future::{Either, join, join_all, select};
use hadal_env::{Clock, Env, Expect, Net, NetError, NetErrorKind, Random};
use hadal_proto::ProtocolId;
use hadal_proto::frame::FrameKind;
use hadal_quic::transport::LONG_PATH_FACTOR;
use hadal_quic::{CallClient, CallError, QuicConn, open_append};
use hadal_types::Role;
use std::cell::Cell;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

/// The timeout for any operation. It is several times the sum of the idle timeout, the longest
/// server pause, and the time needed to recover from packet loss.
pub(super) const LIMIT: Duration = Duration::from_secs(20);
/// How far a dial may run past its timeout, in milliseconds.
const DIAL_SLACK_MS: u64 = 1;

/// Awaits `future`. If it takes longer than `limit` (usually [`LIMIT`]), reports a violation and
/// returns `None`.
async fn timed<T>(
    ctx: &Ctx,
    env: &SimEnv,
    description: &str,
    limit: Duration,
    future: impl Future<Output = T>,
) -> Option<T> {
    let deadline = env.now().after_ms(limit.as_millis() as u64);
    let timeout = pin!(env.sleep_until(deadline));
    match select(pin!(future), timeout).await {
        Either::Left((outcome, _)) => Some(outcome),
        Either::Right(_) => {
            let detail = format!("{description} did not finish within {limit:?}");
            ctx.handle.violate(Invariant::P7, detail);
            None
        }
    }
}

async fn dial(ctx: &Ctx, env: &SimEnv, expect: &Expect) -> Result<QuicConn, NetError> {
    let limit = u64::from(options().handshake_timeout_ms) + DIAL_SLACK_MS;
    let attempt = env.quic().connect(server_addr(), expect);
    match timed(ctx, env, "a dial", Duration::from_millis(limit), attempt).await {
        Some(outcome) => outcome,
        None => Err(NetError::new(NetErrorKind::Unreachable, "never")),
    }
}

/// Runs sessions up to time `until`, and then runs a final session that must succeed.
pub(super) async fn work(ctx: Ctx, env: SimEnv, index: usize, until: Duration) {
    let client = &certificates().client;
    let env = endpoint(&ctx, &env, client_addr(index), client, false);
    // Each client uses its own ID range for calls and streams.
    let next = Cell::new((index as u64 + 1) << 40);
    let expect = Expect::node(Role::Datanode, "dn1");
    while ctx.handle.now() < until {
        if let Ok(conn) = dial(&ctx, &env, &expect).await {
            session(&ctx, &env, conn, &next).await;
        }
        env.sleep_until(env.now().after_ms(env.random_u64() % 1_500))
            .await;
    }
    // The faults have stopped, but their effects can linger until a timeout fires, so retry until a
    // session succeeds.
    let final_session = async {
        loop {
            if let Ok(conn) = dial(&ctx, &env, &expect).await
                && session(&ctx, &env, conn, &next).await
            {
                return;
            }
            env.sleep_until(env.now().after_ms(100)).await;
        }
    };
    timed(&ctx, &env, "a session without faults", LIMIT, final_session).await;
}

/// Makes calls and writes a stream concurrently. Returns whether both succeeded.
async fn session(ctx: &Ctx, env: &SimEnv, conn: QuicConn, next: &Cell<u64>) -> bool {
    let (calls, stream) = join(calls(ctx, env, &conn, next), append(ctx, env, &conn, next)).await;
    calls && stream
}

fn id(next: &Cell<u64>) -> u64 {
    next.replace(next.get() + 1)
}

async fn calls(ctx: &Ctx, env: &SimEnv, conn: &QuicConn, next: &Cell<u64>) -> bool {
    let opening = CallClient::<Echo>::open(conn);
    let opened = timed(ctx, env, "opening a call stream", LIMIT, opening).await;
    let Some(Ok((client, driver))) = opened else {
        return false;
    };
    env.spawn("call stream", async move {
        driver.await;
    });
    let call_once = async |id: u64| {
        let request_len = 12 + (env.random_u64() % 2_000) as usize;
        let response_len = (env.random_u64() % 20_000) as u32;
        let request = [
            Bytes::copy_from_slice(&id.to_le_bytes()),
            Bytes::copy_from_slice(&response_len.to_le_bytes()),
            pattern(id, 12, request_len - 12),
        ];
        let request = request.concat().into();
        match timed(ctx, env, "a call", LIMIT, client.call(&request)).await {
            Some(Ok(response)) => {
                let ok = response.len() == 8 + response_len as usize
                    && response[..8] == id.to_le_bytes()
                    && is_pattern(id, 8, &response[8..]);
                let executed = ctx.log.borrow().executed.get(&id).copied();
                if !ok || executed != Some(1) {
                    let detail = format!(
                        "call {id:#x} got a {}-byte response after requesting {response_len} bytes, and was executed {executed:?} times",
                        response.len()
                    );
                    ctx.handle.violate(Invariant::P1, detail);
                }
                ctx.handle.count("operations acknowledged", 1);
                true
            }
            Some(Err(error)) => {
                let executed = ctx.log.borrow().executed.get(&id).copied();
                let is_expected_error = match &error {
                    CallError::Fault(_) => executed == Some(1),
                    CallError::Net(error) => !error.detail.is_empty() && executed < Some(2),
                    CallError::BadResponse(_) => false,
                };
                if !is_expected_error {
                    let detail = format!(
                        "call {id:#x} failed with {error} and was executed {executed:?} times"
                    );
                    ctx.handle.violate(Invariant::P1, detail);
                }
                ctx.handle.count("calls failed with an expected error", 1);
                matches!(error, CallError::Fault(_))
            }
            None => false,
        }
    };
    for _ in 0..3 {
        let batch = (0..6).map(|_| call_once(id(next)));
        if !join_all(batch).await.into_iter().all(|ok| ok) {
            return false;
        }
    }
    true
}

async fn append(ctx: &Ctx, env: &SimEnv, conn: &QuicConn, next: &Cell<u64>) -> bool {
    let id = id(next);
    let opening = open_append(conn, ProtocolId::Transfer, &id);
    let opened = timed(ctx, env, "opening a stream", LIMIT, opening).await;
    let Some(Ok((mut sender, mut acks))) = opened else {
        return false;
    };
    let received = || {
        let log = ctx.log.borrow();
        let stream = log.streams.get(&id);
        stream.map_or((0, false), |stream| (stream.bytes, stream.finished))
    };
    let frames = 4 + env.random_u64() % 24;
    let sent = Cell::new(0u64);
    let sending = async {
        for number in 0..=frames {
            let (kind, length) = if number == frames {
                (FrameKind::Finish, 0)
            } else {
                (
                    FrameKind::Data,
                    1 + (env.random_u64() % FRAME as u64) as usize,
                )
            };
            let offset = sent.get();
            sent.set(offset + length as u64);
            let mut payload = [pattern(id, offset, length)];
            let sending = sender.send(kind, 0, offset, Bytes::new(), &mut payload);
            match timed(ctx, env, "a frame", LIMIT, sending).await {
                Some(Ok(_)) => {}
                _ => return false,
            }
            // The sender may be ahead by at most the flow control window, plus one frame that the
            // reader has buffered.
            let ahead = sent.get() - received().0;
            let window = LONG_PATH_FACTOR * u64::from(options().stream_window) + FRAME as u64;
            if ahead > window {
                let detail = format!("stream {id:#x} is {ahead} bytes ahead of its reader");
                ctx.handle.violate(Invariant::P9, detail);
            }
        }
        sender.finish();
        true
    };
    let read_acks = async {
        let mut last = 0;
        loop {
            match timed(ctx, env, "an acknowledgment", LIMIT, acks.next()).await {
                Some(Ok(Some(ack))) => {
                    let (bytes, _) = received();
                    if ack.offset < last || ack.offset > bytes || ack.offset > sent.get() {
                        let detail = format!(
                            "stream {id:#x}: offset {} was acknowledged after offset {last}, with {bytes} bytes read and {} sent",
                            ack.offset,
                            sent.get()
                        );
                        ctx.handle.violate(Invariant::P5, detail);
                    }
                    last = ack.offset;
                }
                Some(Ok(None)) => return Some(last),
                _ => return None,
            }
        }
    };
    let (all_sent, all_acked) = join(sending, read_acks).await;
    let complete = all_sent && all_acked.is_some();
    if complete && (all_acked, received()) != (Some(sent.get()), (sent.get(), true)) {
        let detail = format!(
            "stream {id:#x} finished successfully with {all_acked:?} acknowledged, {:?} read and {} sent",
            received(),
            sent.get()
        );
        ctx.handle.violate(Invariant::P5, detail);
    }
    ctx.handle.count(
        if complete {
            "streams finished"
        } else {
            "streams ended early"
        },
        1,
    );
    complete
}

/// Repeatedly dials the server, either with a certificate from another cluster or while expecting
/// the wrong peer. Every attempt must fail. Stops at time `until`.
pub(super) async fn dial_untrusted(ctx: Ctx, env: SimEnv, addr: SocketAddr, until: Duration) {
    debug_assert_eq!(addr, client_addr(CLIENTS));
    let second_addr = SocketAddr::new(addr.ip(), addr.port() + 1);
    let untrusted = endpoint(&ctx, &env, addr, &certificates().untrusted, false);
    let trusted = endpoint(&ctx, &env, second_addr, &certificates().client, false);
    let correct_peer = Expect::node(Role::Datanode, "dn1");
    let wrong_peers = [
        Expect::node(Role::Datanode, "dn2"),
        Expect::role(Role::Namenode),
    ];
    while ctx.handle.now() < until {
        for (env, expect) in [
            (&untrusted, &correct_peer),
            (&trusted, &wrong_peers[0]),
            (&trusted, &wrong_peers[1]),
        ] {
            match dial(&ctx, env, expect).await {
                Ok(_) => {
                    let detail =
                        format!("a dial expecting {expect:?} succeeded but should have failed");
                    ctx.handle.violate(Invariant::P8, detail);
                }
                Err(error) if error.kind == NetErrorKind::Untrusted => {
                    ctx.handle.count("untrusted peers rejected", 1);
                }
                Err(_) => {}
            }
        }
        env.sleep_until(env.now().after_ms(1_000)).await;
    }
}
