//! Feeds arbitrary bytes to each stage of the data transfer handshake, and to the channel after it.
#![no_main]

use bytes::BytesMut;
use hadal_auth::sasl::digest;
use hadal_auth::{Protection, WeakCipher};
use hadal_hadoop::hdfs::block_token_credential;
use hadal_hadoop::transfer::sasl::{
    Channel, DIGEST_URI, Handshake, SaslMessageProto, SaslPolicy, take_greeting, take_sasl_message,
};
use hadal_proto::datanode::KeySecret;

libfuzzer_sys::fuzz_target!(|data: &[u8]| check(data));

fn check(data: &[u8]) {
    drop(take_greeting(&mut data.into()));
    if let Some(credential) = block_token_credential(data) {
        std::hint::black_box(credential.user());
    }
    let tokens = SaslPolicy::BlockToken(vec![Protection::Integrity]);
    for (policy, level) in [
        (tokens, Protection::Integrity),
        (SaslPolicy::EncryptionKey, Protection::Privacy),
    ] {
        let cipher = WeakCipher::TripleDes;
        let start = || Handshake::start(&policy, &[cipher], || 0);
        let refuse = |message| {
            if let Ok(claim) = start().0.read(message) {
                assert!(
                    claim
                        .verify(Ok(KeySecret([7; 32])), false, 128, || 0)
                        .is_err()
                );
            }
        };
        if let Ok(Some(message)) = take_sasl_message(&mut data.into()) {
            refuse(message);
        }
        // A well-formed response lets the input reach the parser for user names.
        let (challenge, user) = (start().1.payload, String::from_utf8_lossy(data));
        let response = digest::respond(&challenge, DIGEST_URI, &user, b"guess", level, cipher);
        let Ok((payload, Some(layer))) = response else {
            continue;
        };
        refuse(SaslMessageProto {
            payload: payload.into(),
            ..Default::default()
        });
        let mut channel = Channel::wrapped(layer);
        for piece in data.chunks(13) {
            let mut buffer = BytesMut::from(piece);
            let opened = channel.open(&mut buffer, 0);
            assert!(buffer.is_empty(), "unauthenticated bytes were accepted");
            if opened.is_err() {
                break;
            }
        }
    }
}
