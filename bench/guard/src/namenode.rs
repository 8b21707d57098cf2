//! Drives an active NameNode's core. Its journal commits every edit immediately.

use crate::image::OWNER;
use bytes::Bytes;
use hadal_blocks::BlockEvent;
use hadal_namesystem::{Answer, Caller, Event, Namesystem, Output};
use hadal_proto::client::{self, ClientCall};
use hadal_proto::{datanode, decode, encode};
use hadal_types::{CallId, ClientId, Epoch, FormatVersion, Principal, Tick, TxId};
use std::hint::black_box;

pub(crate) const NOW: Tick = Tick::from_ms(1_000_000);
pub(crate) const WALL_MS: u64 = 1_700_000_000_000;
pub(crate) const EPOCH: Epoch = Epoch(1);
pub(crate) const VERSION: FormatVersion = FormatVersion::CURRENT;

pub(crate) struct Namenode {
    pub(crate) namesystem: Namesystem,
    /// The number of replicas in the full reports that the NameNode has processed.
    pub(crate) merged_replicas: u64,
    /// An ordinary user, because the superuser skips permission checks.
    caller: Caller,
    calls: u64,
}

impl Namenode {
    pub(crate) fn activate(mut namesystem: Namesystem) -> Self {
        namesystem.become_active(NOW, WALL_MS, EPOCH, namesystem.applied().next());
        Self {
            namesystem,
            merged_replicas: 0,
            caller: Caller::user(OWNER, &["users"]),
            calls: 0,
        }
    }

    pub(crate) fn encode_call(&mut self, request: client::Request) -> Bytes {
        self.calls += 1;
        let call = ClientCall {
            client: ClientId(1),
            call: CallId(self.calls),
            seen: TxId(0),
            from_standby: false,
            proxied: None,
            request,
            trace: None,
            context: None,
            supports_encryption: true,
        };
        encode(&call, VERSION)
    }

    pub(crate) fn client_call(&mut self, call: Bytes) -> client::Response {
        let (peer, call) = (self.caller.at(None), decode(call, VERSION).unwrap());
        self.namesystem.handle_client(NOW, WALL_MS, peer, 1, call);
        match self.answer() {
            Answer::Client(Ok(reply)) => {
                black_box(encode(&reply, VERSION));
                reply.response
            }
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn datanode_call(&mut self, peer: &Principal, call: Bytes) -> datanode::Response {
        let (origin, call) = (([10, 0, 0, 1], 9866).into(), decode(call, VERSION).unwrap());
        self.namesystem
            .handle_datanode(NOW, WALL_MS, peer, origin, 1, call);
        match self.answer() {
            Answer::Datanode(Ok(response)) => response,
            other => panic!("{other:?}"),
        }
    }

    fn answer(&mut self) -> Answer {
        let mut reply = None;
        while let Some(output) = self.namesystem.poll_output() {
            match output {
                Output::Edits { .. } => self.namesystem.handle_committed(self.namesystem.applied()),
                Output::Reply { answer, .. } => reply = Some(answer),
                Output::Event(Event::Block(BlockEvent::Reported { replicas, .. })) => {
                    self.merged_replicas += replicas;
                }
                _ => {}
            }
        }
        reply.expect("the call is answered immediately")
    }
}
