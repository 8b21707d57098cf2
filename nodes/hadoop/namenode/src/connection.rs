//! The TCP connection of one client.
//!
//! Calls run concurrently, and each answer is sent when it is ready. The weights of the running calls limit how much
//! memory a client can use: a client that does not read its answers is not read from any more.

use crate::answer::Failure;
use crate::input::{ClientError, Input};
use crate::methods;
use crate::rpc_call::{RpcCall, Session};
use crate::server::Shared;
use bytes::BytesMut;
use hadal_env::uptime;
use hadal_hadoop::access::{HadoopProtocol, Origin, Refusal, short_name};
use hadal_hadoop::exception;
use hadal_hadoop::rpc::{
    Authentication, Call, Frame, IpcConnectionContextProto, RpcErrorCode, SaslState, put_failure,
    put_fatal, put_success, put_switch_to_simple,
};
use socket2::{SockRef, TcpKeepalive};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The largest total weight of a client's running calls.
const WEIGHT_MAX: u32 = 64;
/// The weight of a call whose answer can be long: up to several hundred KiB.
const LONG_ANSWER: u32 = 16;
/// How long a client may take to say who it is.
const GREETING: Duration = Duration::from_secs(30);
/// When there are many clients, those that were idle for this long are disconnected. Java's clients disconnect by
/// themselves after 10 s.
const IDLE: Duration = Duration::from_secs(20);
/// How often to check whether a client that reads nothing must be dropped.
const WAIT: Duration = Duration::from_secs(1);
/// How often TCP checks whether a silent client still exists.
const KEEPALIVE: Duration = Duration::from_secs(60);

/// Serves a client until it disconnects.
pub(crate) async fn serve(
    shared: &Arc<Shared>,
    stream: TcpStream,
    peer: SocketAddr,
) -> Result<(), ClientError> {
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE);
    SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
    let origin = Origin::of(peer.ip(), stream.local_addr()?.ip());
    let patience = Duration::from_millis(shared.options.client_timeout_ms);
    let (reader, writer) = stream.into_split();
    let mut input = Input::new(reader, patience);
    let output = Arc::new(Output {
        writer: Mutex::new(writer),
        shared: Arc::clone(shared),
    });
    let greeting = timeout(GREETING, greet(shared, &mut input, &output, origin));
    let outcome = match greeting.await {
        Ok(Ok(Some(session))) => serve_calls(shared, &mut input, &output, session).await,
        Ok(Ok(None)) => Ok(()),
        Ok(Err(error)) => Err(error),
        Err(_) => Err(ClientError::Slow(GREETING)),
    };
    if let Err(ClientError::Format(error)) = &outcome {
        output.send(&error.last_words()).await?;
    }
    if outcome.is_err() && output.writer.lock().await.shutdown().await.is_ok() {
        input.drain().await;
    }
    outcome
}

/// Receives the client's user name; `None` when it disconnected before.
async fn greet(
    shared: &Shared,
    input: &mut Input,
    output: &Output,
    origin: Origin,
) -> Result<Option<Session>, ClientError> {
    let Some(mut authentication) = input.preamble().await? else {
        return Ok(None);
    };
    loop {
        let Some(frame) = input.frame().await? else {
            return Ok(None);
        };
        let refusal = match frame {
            Frame::Sasl(step)
                if authentication == Authentication::Sasl
                    && step.state() == SaslState::Negotiate =>
            {
                let mut answer = BytesMut::new();
                put_switch_to_simple(&mut answer);
                output.send(&answer).await?;
                authentication = Authentication::Simple;
                continue;
            }
            Frame::Ping => continue,
            Frame::Context(context) if authentication == Authentication::Simple => {
                match admit(shared, origin, &context) {
                    Ok(session) => return Ok(Some(session)),
                    Err(refusal) => refusal.to_string(),
                }
            }
            _ => "a connection begins with its context".into(),
        };
        if let Some(left_out) = shared.log_limit.admit(uptime()) {
            let address = origin.address;
            tracing::info!("a client from {address} is refused: {refusal}{left_out}");
        }
        let mut answer = BytesMut::new();
        let code = RpcErrorCode::FatalUnauthorized;
        put_fatal(&mut answer, code, exception::AUTHORIZATION, &refusal);
        output.send(&answer).await?;
        return Err(ClientError::Refused(refusal));
    }
}

fn admit(
    shared: &Shared,
    origin: Origin,
    context: &IpcConnectionContextProto,
) -> Result<Session, Refusal> {
    let who = context.user_info.clone().unwrap_or_default();
    let access = &shared.options.access;
    let name = who.effective_user.unwrap_or_default();
    let real_user = who.real_user.as_deref().map(short_name);
    let user = access.admit(origin, HadoopProtocol::Rpc, short_name(&name), real_user)?;
    Ok(Session {
        user,
        host: origin.address,
    })
}

async fn serve_calls(
    shared: &Arc<Shared>,
    input: &mut Input,
    output: &Arc<Output>,
    session: Session,
) -> Result<(), ClientError> {
    let session = Arc::new(session);
    let room = Arc::new(Semaphore::new(WEIGHT_MAX as usize));
    let mut calls = JoinSet::new();
    loop {
        let frame = tokio::select! {
            frame = input.frame() => frame?,
            Some(ended) = calls.join_next() => {
                match ended {
                    Ok(sent) => sent?,
                    Err(error) => tracing::error!("a call of a Hadoop client ended: {error}"),
                }
                continue;
            }
            () = sleep(IDLE) => {
                if calls.is_empty() && !input.has_begun() && shared.is_crowded() {
                    return Ok(());
                }
                continue;
            }
        };
        match frame {
            None => return Ok(()),
            Some(Frame::Ping) => {}
            Some(Frame::Call(call)) => {
                let room = Arc::clone(&room).acquire_many_owned(weight(&call)).await;
                let (shared, output) = (Arc::clone(shared), Arc::clone(output));
                let session = Arc::clone(&session);
                calls.spawn(async move {
                    let answer = answer(&shared, &session, &call).await;
                    let sent = output.send(&answer).await;
                    drop(room);
                    sent
                });
            }
            Some(Frame::Context(_) | Frame::Sasl(_)) => {
                let mut answer = BytesMut::new();
                let code = RpcErrorCode::FatalInvalidRpcHeader;
                let message = "Connection context already processed";
                put_fatal(&mut answer, code, exception::RPC_SERVER, message);
                output.send(&answer).await?;
                return Err(ClientError::Refused(message.into()));
            }
        }
    }
}

fn weight(call: &Call) -> u32 {
    let has_long_answer = matches!(
        call.method.method_name.as_str(),
        "getListing"
            | "getBatchedListing"
            | "getBlockLocations"
            | "getLocatedFileInfo"
            | "getDatanodeReport"
            | "getDatanodeStorageReport"
            | "listOpenFiles"
    );
    // A long request uses as much memory as a long answer.
    let by_length = u32::try_from(call.body.len() >> 13).unwrap_or(WEIGHT_MAX);
    let by_method = if has_long_answer { LONG_ANSWER } else { 1 };
    by_length.clamp(by_method, WEIGHT_MAX)
}

async fn answer(shared: &Shared, session: &Session, call: &Call) -> BytesMut {
    let rpc_call = RpcCall::new(shared, session, call);
    let mut out = BytesMut::new();
    match methods::answer(&rpc_call).await {
        Ok(body) => {
            let state = call.header.state_id.and(rpc_call.state());
            put_success(&mut out, &call.header, state, &body);
        }
        Err(Failure {
            code,
            class,
            mut message,
        }) => {
            if class == exception::SAFE_MODE {
                message = format!("{message} NamenodeHostName:{}", shared.options.host_name);
            }
            tracing::debug!(
                "{} of {} failed: {class}: {message}",
                call.method.method_name,
                session.user.name
            );
            put_failure(&mut out, &call.header, code, class, &message);
        }
    }
    out
}

/// The sending side of the connection. It sends one answer at a time.
struct Output {
    writer: Mutex<OwnedWriteHalf>,
    shared: Arc<Shared>,
}

impl Output {
    async fn send(&self, mut bytes: &[u8]) -> Result<(), ClientError> {
        let _unsent = self.shared.hold(bytes.len());
        let mut writer = self.writer.lock().await;
        let mut moved = Instant::now();
        while !bytes.is_empty() {
            // In short steps, as the time limit can shrink meanwhile.
            let Ok(sent) = timeout(WAIT, writer.write(bytes)).await else {
                let patience = self.shared.patience();
                if moved.elapsed() < patience {
                    continue;
                }
                return Err(ClientError::Slow(patience));
            };
            let sent = sent?;
            moved = Instant::now();
            if sent == 0 {
                return Err(std::io::Error::from(std::io::ErrorKind::WriteZero).into());
            }
            bytes = &bytes[sent..];
        }
        Ok(())
    }
}
