//! Answers on their way out. The thread that sends them logs them, signs their tokens and encodes them.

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
use std::sync::{Arc, OnceLock};

/// The outcome of a call, and where it goes.
pub(crate) enum Answered {
    Client(Box<OpenCall>, Result<Reply, Fault>),
    Datanode(
        Responder<DatanodeProtocol>,
        Result<datanode::Response, Fault>,
    ),
    Admin(Responder<AdminProtocol>, Result<admin::Response, Fault>),
}

impl Answered {
    /// The same call with this fault for its outcome.
    pub(crate) fn failed(self, fault: &Fault) -> Self {
        let fault = fault.clone();
        match self {
            Self::Client(open, _) => Self::Client(open, Err(fault)),
            Self::Datanode(responder, _) => Self::Datanode(responder, Err(fault)),
            Self::Admin(responder, _) => Self::Admin(responder, Err(fault)),
        }
    }
}

/// What it takes to send an answer. All threads of a NameNode that send answers share it.
pub(crate) struct AnswerSender {
    pub(crate) tokens: Tokens,
    pub(crate) log: CallLog,
}

impl AnswerSender {
    pub(crate) fn new<E: Clock + Random>(env: &E, config: &NamenodeConfig) -> Self {
        Self {
            tokens: Tokens::new(env, config),
            log: CallLog::new(config.slow_call_ms, config.audit.clone()),
        }
    }

    /// Sends an answer. It leaves when the returned value is dropped, at the latest.
    pub(crate) fn send<E: Clock + Random>(&self, env: &E, answered: Answered) -> PendingWake {
        match answered {
            Answered::Client(mut open, mut outcome) => {
                if let Ok(reply) = &mut outcome {
                    self.tokens.sign(env, open.user(), open.block, reply);
                }
                self.log.answered(env, &mut open.notes, &outcome);
                open.responder.answer_deferred(outcome)
            }
            Answered::Datanode(responder, mut outcome) => {
                if let Ok(response) = &mut outcome {
                    self.tokens.add_keys(env, response);
                    self.tokens.sign_for_datanode(env, response);
                }
                responder.answer_deferred(outcome)
            }
            Answered::Admin(responder, outcome) => responder.answer_deferred(outcome),
        }
    }
}

/// A network shard, as the shard of the namespace knows it: a thread that accepts connections and sends answers.
pub(crate) struct NetworkShard {
    /// From 1 on. The shard of the namespace is 0.
    pub(crate) number: u16,
    /// The answers that it is to send.
    pub(crate) outbox: Arc<Outbox<Answered>>,
    /// Set before the first answer comes.
    pub(crate) sender: OnceLock<Arc<AnswerSender>>,
}

impl NetworkShard {
    pub(crate) fn new(number: u16) -> Self {
        Self {
            number,
            outbox: Arc::default(),
            sender: OnceLock::new(),
        }
    }
}
