//! Fuzzes SASL on Hadoop RPC: the login, the WRAP messages, and the frames inside them.
#![no_main]

use bytes::{Bytes, BytesMut};
use hadal_auth::sasl::digest;
use hadal_auth::{Protection, WeakCipher};
use hadal_hadoop::client::DelegationTokenProto;
use hadal_hadoop::rpc::sasl::{Channel, Handshake, Policy, Step};
use hadal_hadoop::rpc::{
    Frame, RpcRequestHeaderProto, RpcSaslProto, SaslAuthProto, SaslState, take_frame,
};
use libfuzzer_sys::fuzz_target;
use prost::Message;

const PREAMBLE: &[u8] = b"hrpc\x09\0\xdf";
/// The challenge of a server whose random numbers are all zero.
const CHALLENGE: &[u8] = br#"realm="default",nonce="AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA""#;

fn message(state: SaslState, token: &[u8]) -> Vec<u8> {
    let header = RpcRequestHeaderProto {
        rpc_op: Some(0),
        call_id: -33,
        ..Default::default()
    };
    let auth = Some(SaslAuthProto {
        method: "TOKEN".into(),
        mechanism: "DIGEST-MD5".into(),
        ..Default::default()
    });
    let step = RpcSaslProto {
        version: None,
        state: state.into(),
        token: Some(Bytes::copy_from_slice(token)),
        auth,
    };
    let body = [
        header.encode_length_delimited_to_vec(),
        step.encode_length_delimited_to_vec(),
    ]
    .concat();
    [&(body.len() as u32).to_be_bytes()[..], &body].concat()
}

/// Returns the channel if `input` contains a valid token login.
fn log_in(input: &[u8]) -> Option<Channel> {
    let policy = Policy {
        protections: vec![Protection::Privacy],
        weak_ciphers: vec![WeakCipher::Rc4],
        allow_unwrapped: false,
    };
    let mut handshake = Handshake::new(&policy, None, || 0);
    let (mut channel, mut output) = (Channel::default(), BytesMut::new());
    let mut input = BytesMut::from(&[PREAMBLE, input].concat()[..]);
    match handshake.advance(&mut channel, &mut input, &mut output) {
        Ok(Step::Token(_)) => {
            handshake
                .token_found((), b"secret", &mut channel, &mut output)
                .ok()?;
            return Some(channel);
        }
        Ok(Step::Read) => {}
        Ok(_) => panic!("the client got past the token check"),
        Err(error) => channel.put_error(&mut output, &error),
    }
    None
}

fuzz_target!(|bytes: &[u8]| {
    drop(log_in(bytes));
    drop(log_in(&message(SaslState::Initiate, bytes)));

    let (response, layer) = digest::respond(
        CHALLENGE,
        "/default",
        "YW5u",
        b"c2VjcmV0",
        Protection::Privacy,
        WeakCipher::Rc4,
    )
    .unwrap();
    let connect = || log_in(&message(SaslState::Initiate, &response)).unwrap();
    for forged in [bytes, &message(SaslState::Wrap, bytes)] {
        assert!(!matches!(
            connect().take_frame(&mut forged.into()),
            Ok(Some(_))
        ));
    }

    // Wrapping must not change which frames are found.
    let (mut layer, mut wrapped) = (layer.unwrap(), BytesMut::new());
    for piece in bytes.chunks(37) {
        let mut token = BytesMut::new();
        layer.wrap(piece, &mut token).unwrap();
        wrapped.extend(message(SaslState::Wrap, &token));
    }
    let (mut channel, mut plain) = (connect(), BytesMut::from(bytes));
    loop {
        let frame = channel.take_frame(&mut wrapped).ok();
        assert_eq!(frame, take_frame(&mut plain).ok());
        match frame.flatten() {
            Some(Frame::Call(call)) => drop(call.request().map(DelegationTokenProto::into_token)),
            Some(_) => {}
            None => break,
        }
    }
});
