//! Outgoing responses. The thread that sends a response also logs it, signs its tokens, and encodes
//! it.

use super::log::CallLog;
use super::open_call::OpenCall;
use super::outbox::Outbox;
use super::tokens::Tokens;
use crate::config::NamenodeConfig;
use hadal_env::{Clock, Random};
use hadal_proto::Fault;
use hadal_proto::admin::{self, AdminProtocol};
use hadal_proto::client::Reply;
use hadal_proto::datanode::{self, DatanodeProtocol};
use hadal_quic::{PendingWake, Responder};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

/// The outcome of a call and the responder to send it to.
pub(crate) enum CompletedCall {
    Client(Box<OpenCall>, Result<Reply, Fault>),
    Datanode(
        Responder<DatanodeProtocol>,
        Result<datanode::Response, Fault>,
    ),
    Admin(Responder<AdminProtocol>, Result<admin::Response, Fault>),
}

impl CompletedCall {
    /// Replaces the call's outcome with the given fault.
    pub(crate) fn failed(self, fault: &Fault) -> Self {
        let fault = fault.clone();
        match self {
            Self::Client(open, _) => Self::Client(open, Err(fault)),
            Self::Datanode(responder, _) => Self::Datanode(responder, Err(fault)),
            Self::Admin(responder, _) => Self::Admin(responder, Err(fault)),
        }
    }
}

/// The state needed to send responses, shared by all NameNode threads that send them.
pub(crate) struct ResponseSender {
    pub(crate) tokens: Tokens,
    pub(crate) log: CallLog,
}

impl ResponseSender {
    pub(crate) fn new<E: Clock + Random>(env: &E, config: &NamenodeConfig) -> Self {
        Self {
            tokens: Tokens::new(env, config),
            log: CallLog::new(
                config.slow_call_ms,
                config.audit.clone(),
                config.caller_contexts,
            ),
        }
    }

    /// Sends a response. Waking the stream's writer task may be deferred until the returned value
    /// is dropped.
    pub(crate) fn send<E: Clock + Random>(&self, env: &E, answered: CompletedCall) -> PendingWake {
        match answered {
            CompletedCall::Client(mut open, mut outcome) => {
                if let Ok(reply) = &mut outcome {
                    self.tokens.sign(env, open.user(), open.block, reply);
                }
                self.log.answered(env, &mut open.notes, &outcome);
                open.recipient.send(outcome, open.charge)
            }
            CompletedCall::Datanode(responder, mut outcome) => {
                if let Ok(response) = &mut outcome {
                    self.tokens.add_keys(env, response);
                    self.tokens.sign_for_datanode(env, response);
                }
                responder.answer_deferred(outcome)
            }
            CompletedCall::Admin(responder, outcome) => responder.answer_deferred(outcome),
        }
    }
}

/// The namespace shard's handle to a network shard, which is a thread that accepts connections and
/// sends responses.
pub(crate) struct NetworkShard {
    /// The shard number, starting at 1. The namespace shard is 0.
    pub(crate) number: u16,
    /// Set by the shard when it is overloaded, and cleared by each health check.
    pub(crate) has_lagged: AtomicBool,
    /// The responses queued for this shard to send.
    pub(crate) outbox: Arc<Outbox<CompletedCall>>,
    /// The shared state for sending responses. It is set before the first response is queued.
    pub(crate) sender: OnceLock<Arc<ResponseSender>>,
}

impl NetworkShard {
    pub(crate) fn new(number: u16) -> Self {
        Self {
            number,
            has_lagged: AtomicBool::new(false),
            outbox: Arc::default(),
            sender: OnceLock::new(),
        }
    }
}
