//! Tests for SASL on DataTransferProtocol.

use super::transfer::{block_checksum, bytes, rejection};
use super::{Scene, cluster, run_on};
use bytes::{Bytes, BytesMut};
use data_encoding::BASE64;
use hadal_auth::Protection::{Authentication, Integrity, Privacy};
use hadal_auth::sasl::{AesCtr, digest};
use hadal_auth::{LoginLog, Protection, WeakCipher};
use hadal_env::Clock;
use hadal_hadoop::client::{
    EmptyProto, GetDataEncryptionKeyResponseProto, GetServerDefaultsResponseProto,
};
use hadal_hadoop::hdfs::LocatedBlockProto;
use hadal_hadoop::transfer::sasl::{
    AES_CTR, Channel, CipherOptionProto, DIGEST_URI, MAGIC, SaslMessageProto, SaslPolicy,
    SaslStatus,
};
use hadal_hadoop::transfer::{
    OpReadBlockProto, Operation, PacketHeaderProto, PipelineAckProto, Status, put_operation,
    take_packet,
};
use hadal_hadoop_datanode::Options;
use prost::Message;
use sim::daemons::datanode_address;
use sim::hadoop::{Connection, JAVA_CHECKSUM, header_of, write_request};
use std::sync::mpsc;

/// Long enough for a plain connection to be served from the page cache.
const LENGTH: u64 = 300_000;
const KEY_BITS: u16 = 256;

fn options(policy: SaslPolicy) -> Options {
    Options {
        transfer_sasl: Some(policy),
        transfer_key_bits: KEY_BITS,
        ..Options::default()
    }
}

fn any_level() -> Options {
    options(SaslPolicy::BlockToken(vec![
        Authentication,
        Integrity,
        Privacy,
    ]))
}

fn run(options: Options, test: impl AsyncFn(Scene) + Clone + 'static) {
    let namenode = hadal_hadoop_namenode::Options {
        block_token_identifiers: true,
        encrypt_data_transfer: options.transfer_sasl == Some(SaslPolicy::EncryptionKey),
        ..Default::default()
    };
    run_on(&cluster(namenode, options).datanodes(1), test);
}

/// A client's side of the handshake.
struct Login {
    user: String,
    password: Bytes,
    protection: Protection,
    offers_aes: bool,
    /// Bytes that an attacker appends to the response.
    injected: BytesMut,
}

impl Login {
    fn new(block: &LocatedBlockProto, protection: Protection) -> Self {
        Self {
            user: BASE64.encode(&block.block_token.identifier),
            password: block.block_token.password.clone(),
            protection,
            offers_aes: true,
            injected: BytesMut::new(),
        }
    }

    async fn attempt(&self, scene: &Scene) -> (Connection, SaslMessageProto) {
        let (mut connection, challenge) = greet(scene).await;
        let password = BASE64.encode(&self.password);
        let (payload, layer) = digest::respond(
            &challenge,
            DIGEST_URI,
            &self.user,
            password.as_bytes(),
            self.protection,
            WeakCipher::Rc4,
        )
        .unwrap();
        let aes = CipherOptionProto {
            suite: AES_CTR,
            ..Default::default()
        };
        let response = SaslMessageProto {
            payload: payload.into(),
            cipher_options: self.offers_aes.then_some(aes).into_iter().collect(),
            ..Default::default()
        };
        let mut response = response.encode_length_delimited_to_vec();
        response.extend_from_slice(&self.injected);
        connection.send(&response).await.unwrap();
        let reply: SaslMessageProto = connection.message().await.unwrap();
        connection.set_channel(layer.map(|mut layer| {
            let Some(option) = reply.cipher_options.first() else {
                return Channel::wrapped(layer);
            };
            let mut cipher = |wrapped: &[u8], iv: &[u8]| {
                let mut key = BytesMut::new();
                layer.unwrap(wrapped, &mut key).unwrap();
                assert_eq!(key.len() * 8, usize::from(KEY_BITS));
                AesCtr::new(&key, iv.first_chunk().unwrap()).unwrap()
            };
            let outgoing = cipher(&option.in_key, &option.in_iv);
            Channel::aes(cipher(&option.out_key, &option.out_iv), outgoing)
        }));
        (connection, reply)
    }

    async fn connect(&self, scene: &Scene) -> Connection {
        let (connection, reply) = self.attempt(scene).await;
        assert_eq!(reply.status(), SaslStatus::Success, "{}", reply.message);
        connection
    }

    async fn refusal(&self, scene: &Scene) -> SaslMessageProto {
        let (mut connection, reply) = self.attempt(scene).await;
        assert_ne!(reply.status(), SaslStatus::Success);
        assert!(reply.payload.is_empty() && reply.cipher_options.is_empty());
        assert!(connection.read_to_end().await.unwrap().is_empty());
        reply
    }

    /// Writes the block, and updates its length.
    async fn write(&self, scene: &Scene, block: &mut LocatedBlockProto) {
        let mut connection = self.connect(scene).await;
        let request = Operation::WriteBlock(Box::new(write_request(block, JAVA_CHECKSUM)));
        connection.request(&request).await.unwrap();
        for (seqno, range) in (0..).zip([0..65_536, 65_536..LENGTH, LENGTH..LENGTH]) {
            let header = PacketHeaderProto {
                offset_in_block: range.start as i64,
                seqno,
                last_packet_in_block: range.is_empty(),
                ..Default::default()
            };
            let data = bytes(range);
            connection
                .send_packet(header, &JAVA_CHECKSUM.compute(&data), &data)
                .await
                .unwrap();
        }
        for seqno in 0..3 {
            let ack: PipelineAckProto = connection.message().await.unwrap();
            assert_eq!(ack, PipelineAckProto::new(seqno, 1));
        }
        block.b.num_bytes = Some(LENGTH);
    }
}

/// Starts a handshake and returns the challenge.
async fn greet(scene: &Scene) -> (Connection, Bytes) {
    let mut connection = scene.connect(datanode_address(0)).await;
    connection.send(&MAGIC).await.unwrap();
    let greeting = SaslMessageProto::default().encode_length_delimited_to_vec();
    connection.send(&greeting).await.unwrap();
    let challenge: SaslMessageProto = connection.message().await.unwrap();
    (connection, challenge.payload)
}

async fn written_block(scene: &Scene) -> LocatedBlockProto {
    let mut block = scene.new_block("/f", 1).await;
    Login::new(&block, Privacy).write(scene, &mut block).await;
    scene.readable(&block).await
}

async fn pause(scene: &Scene, ms: u64) {
    scene.env.sleep_until(scene.env.now().after_ms(ms)).await;
}

#[test]
fn protected_connection_serves_blocks_from_all_shards() {
    run(any_level(), async |scene| {
        let (mut logins, mut blocks) = (Vec::new(), Vec::new());
        for (level, offers_aes) in [
            (Authentication, true),
            (Integrity, true),
            (Privacy, false),
            (Privacy, true),
        ] {
            let mut block = scene.new_block(&format!("/{}", blocks.len()), 1).await;
            let login = Login {
                offers_aes,
                ..Login::new(&block, level)
            };
            login.write(&scene, &mut block).await;
            logins.push(login);
            blocks.push(scene.readable(&block).await);
        }
        for login in logins {
            let mut connection = login.connect(&scene).await;
            for block in &blocks {
                for range in [0..LENGTH, 777..778] {
                    assert!(connection.read(block, range.clone()).await.unwrap() == bytes(range));
                }
                connection.request(&block_checksum(block)).await.unwrap();
            }
            // Logging in is no substitute for the operation's token.
            let other = LocatedBlockProto {
                block_token: blocks[1].block_token.clone(),
                ..blocks[0].clone()
            };
            assert_eq!(
                rejection(connection.read(&other, 0..1).await).status(),
                Status::ErrorAccessToken
            );
        }
    });
}

/// The DataNode interrupts a slow send to release its disk buffers.
#[test]
fn stalled_reader_receives_an_intact_stream() {
    let options = Options {
        client_timeout_ms: 10_000,
        ..any_level()
    };
    run(options, async |scene| {
        let block = written_block(&scene).await;
        for level in [Integrity, Privacy] {
            let mut connection = Login::new(&block, level).connect(&scene).await;
            let request = OpReadBlockProto {
                header: header_of(&block),
                len: LENGTH,
                ..Default::default()
            };
            connection
                .request(&Operation::ReadBlock(Box::new(request)))
                .await
                .unwrap();
            pause(&scene, 2_000).await;
            let mut stream = BytesMut::from(connection.read_to_end().await.unwrap());
            let packets = std::iter::from_fn(|| take_packet(&mut stream).unwrap());
            assert!(packets.flat_map(|packet| packet.data).eq(bytes(0..LENGTH)));
        }
    });
}

#[test]
fn weak_forged_and_expired_logins_are_refused_and_audited() {
    let (tx, rx) = mpsc::channel();
    let options = Options {
        require_aes: true,
        login_log: LoginLog::with_audit(move |login| drop(tx.send(login.cause.to_string()))),
        ..options(SaslPolicy::BlockToken(vec![Privacy]))
    };
    run(options, async |scene| {
        let block = written_block(&scene).await;
        rejection(scene.to(&block.locs[0]).await.read(&block, 0..1).await);
        let valid = || Login::new(&block, Privacy);
        let user = BASE64.encode(&[&block.block_token.identifier[..], b"e"].concat());
        for login in [
            Login::new(&block, Authentication),
            Login {
                offers_aes: false,
                ..valid()
            },
            Login { user, ..valid() },
        ] {
            login.refusal(&scene).await;
        }
        pause(&scene, 121_000).await;
        assert!(valid().refusal(&scene).await.access_token_error);
    });
    let audit: String = rx.try_iter().collect();
    for cause in [
        "requires a SASL",
        "not offered",
        "require_aes",
        "password",
        "expired",
    ] {
        assert!(audit.contains(cause), "{cause}: {audit}");
    }
}

#[test]
fn injected_and_tampered_operations_are_not_executed() {
    run(any_level(), async |scene| {
        let block = written_block(&scene).await;
        let mut login = Login::new(&block, Integrity);
        let tampered = login.connect(&scene).await;
        put_operation(&mut login.injected, &block_checksum(&block));
        let (mut channel, mut sealed) = (tampered.set_channel(None).unwrap(), BytesMut::new());
        channel
            .seal(&mut login.injected.clone(), &mut sealed)
            .unwrap();
        sealed[20] ^= 1;
        tampered.send(&sealed).await.unwrap();
        for mut connection in [tampered, login.attempt(&scene).await.0] {
            assert!(connection.read_to_end().await.unwrap().is_empty());
        }
    });
}

#[test]
fn encryption_key_works_until_it_expires() {
    run(options(SaslPolicy::EncryptionKey), async |scene| {
        let mut java = scene.java("ann");
        let defaults: GetServerDefaultsResponseProto = java
            .call("getServerDefaults", &EmptyProto {})
            .await
            .unwrap();
        assert!(defaults.server_defaults.encrypt_data_transfer());
        let response: GetDataEncryptionKeyResponseProto = java
            .call("getDataEncryptionKey", &EmptyProto {})
            .await
            .unwrap();
        let (key, mut block) = (response.key.unwrap(), scene.new_block("/f", 1).await);
        let mut login = Login::new(&block, Privacy);
        login.refusal(&scene).await;
        let nonce = BASE64.encode(&key.nonce);
        login.user = format!("{} {} {nonce}", key.key_id, key.block_pool_id);
        login.password = key.encryption_key;
        login.write(&scene, &mut block).await;
        pause(&scene, 121_000).await;
        assert_eq!(login.refusal(&scene).await.status(), SaslStatus::UnknownKey);
    });
}

#[test]
fn flood_of_unfinished_handshakes_does_not_lock_clients_out() {
    let options = Options {
        connections_max: 32,
        waiting_max: 4,
        next_operation_ms: 60_000,
        ..any_level()
    };
    run(options, async |scene| {
        let block = written_block(&scene).await;
        let login = Login::new(&block, Privacy);
        let earlier = login.connect(&scene).await;
        let mut flood = Vec::new();
        for _ in 0..64 {
            flood.push(greet(&scene).await);
        }
        for mut connection in [earlier, login.connect(&scene).await] {
            connection.read(&block, 0..1).await.unwrap();
        }
        assert!(flood[0].0.read_to_end().await.is_ok());
    });
}
