//! Attacks on the data transfer protocol.

use super::connection::{Connection, Outcome, frame, respond, take_frame, with_flipped_bit, wrap};
use super::target::{DATANODE, FILE, OTHER_FILE, Target};
use bytes::{Bytes, BytesMut};
use hadal_auth::Protection::{self, Authentication, Privacy};
use hadal_auth::sasl::Layer;
use hadal_hadoop::client::{GetBlockLocationsRequestProto, GetBlockLocationsResponseProto};
use hadal_hadoop::hdfs::LocatedBlockProto;
use hadal_hadoop::transfer::{
    BaseHeaderProto, BlockOpResponseProto, OpReadBlockProto, Operation, Status, put_operation,
    take_message, take_packet,
};
use prost::Message;

pub(super) const SASL_MAGIC: [u8; 4] = [0xde, 0xad, 0xbe, 0xef];

/// Hadoop's `DataTransferEncryptorMessageProto`, as a client that does not ask for AES sees it.
#[derive(Message)]
struct Step {
    #[prost(int32, required, tag = "1")]
    status: i32,
    #[prost(bytes = "bytes", required, tag = "2")]
    payload: Bytes,
    #[prost(string, tag = "3")]
    message: String,
}

fn receive_step(connection: &mut Connection) -> Outcome<Bytes> {
    let step: Step = connection.receive(|input| take_message(input, "step").unwrap())?;
    (step.status == 0)
        .then_some(step.payload)
        .ok_or(step.message)
}

/// A connection to the DataNode after a login.
struct Transfer {
    connection: Connection,
    layer: Layer,
    unwrapped: BytesMut,
}

impl Transfer {
    fn log_in(target: &Target, block: &LocatedBlockProto, protection: Protection) -> Outcome<Self> {
        let mut connection = Connection::open(target.ports(DATANODE).0);
        connection.send(&SASL_MAGIC);
        let mut exchange = |payload| {
            connection.send(
                &Step {
                    payload,
                    ..Step::default()
                }
                .encode_length_delimited_to_vec(),
            );
            receive_step(&mut connection)
        };
        let challenge = exchange(Bytes::new())?;
        let (response, layer) = respond(&challenge, "hdfs/0", &block.block_token, protection);
        exchange(response.into())?;
        let layer = layer.expect("the DataNode requires privacy");
        Ok(Self {
            connection,
            layer,
            unwrapped: BytesMut::new(),
        })
    }

    fn receive<T>(&mut self, take: impl Fn(&mut BytesMut) -> Option<T>) -> Outcome<T> {
        loop {
            if let Some(item) = take(&mut self.unwrapped) {
                return Ok(item);
            }
            let wrapped = self.connection.receive(take_frame)?;
            self.layer.unwrap(&wrapped, &mut self.unwrapped).unwrap();
        }
    }

    /// Reads a small block. The wrapped request passes through `network`.
    fn read(mut self, block: &LocatedBlockProto, network: fn(&[u8]) -> Bytes) -> Outcome<Bytes> {
        let wrapped = wrap(&mut self.layer, &read_request(block));
        self.connection.send(&frame(&network(&wrapped)));
        let response: BlockOpResponseProto =
            self.receive(|input| take_message(input, "response").unwrap())?;
        match response.status() {
            Status::Success => Ok(self.receive(|input| take_packet(input).unwrap())?.data),
            refusal => Err(format!("{refusal:?}")),
        }
    }
}

fn read_request(block: &LocatedBlockProto) -> BytesMut {
    let mut request = OpReadBlockProto {
        len: block.b.num_bytes(),
        ..Default::default()
    };
    request.header.base_header = BaseHeaderProto {
        block: block.b.clone(),
        token: Some(block.block_token.clone()),
    };
    let mut bytes = BytesMut::new();
    put_operation(&mut bytes, &Operation::ReadBlock(Box::new(request)));
    bytes
}

/// Returns a file's first block, with a token for alice.
pub(super) fn locate(target: &Target, path: &str) -> LocatedBlockProto {
    let request = GetBlockLocationsRequestProto {
        src: path.into(),
        offset: 0,
        length: 1,
    };
    let response: GetBlockLocationsResponseProto = target
        .alice()
        .unwrap()
        .call("getBlockLocations", &request)
        .unwrap();
    let block = response.locations.unwrap().blocks.remove(0);
    target.keep_secret(&block.block_token.password);
    block
}

pub(super) fn read(
    target: &Target,
    block: &LocatedBlockProto,
    protection: Protection,
) -> Outcome<Bytes> {
    Transfer::log_in(target, block, protection)?.read(block, Bytes::copy_from_slice)
}

pub(super) fn unauthorized_reads(target: &Target) {
    let block = locate(target, FILE);
    assert_eq!(read(target, &block, Privacy).unwrap(), FILE);
    target.attack_node(DATANODE, "SASL", || {
        let mut connection = Connection::open(target.ports(DATANODE).0);
        connection.send(&read_request(&block));
        // Both a SASL step and an operation's response begin with a status, where 0 is success.
        let status: i32 = connection.receive(|input| take_message(input, "status").unwrap())?;
        (status == 0)
            .then_some(())
            .ok_or(format!("status {status}"))
    });
    target.attack_node(DATANODE, "was not offered", || {
        read(target, &block, Authentication)
    });
    let mut forged = block.clone();
    forged.block_token.password = with_flipped_bit(&block.block_token.password);
    target.attack_node(DATANODE, "password is wrong", || {
        read(target, &forged, Privacy)
    });
    target.attack_node(DATANODE, "cannot unwrap", || {
        Transfer::log_in(target, &block, Privacy)?.read(&block, with_flipped_bit)
    });
    // A valid login gives no access to other blocks.
    let other = LocatedBlockProto {
        block_token: block.block_token,
        ..locate(target, OTHER_FILE)
    };
    assert_eq!(
        read(target, &other, Privacy).unwrap_err(),
        "ErrorAccessToken"
    );
}
