//! Logins and wrapped traffic as a client sees them. They use tokens, which need no KDC.

use super::*;
use crate::exception;
use crate::rpc::*;
use bytes::{Buf, Bytes, BytesMut};
use hadal_auth::Protection::{self, Authentication, Integrity, Privacy};
use hadal_auth::sasl::{Layer, digest};
use hadal_auth::{AuthError, NameRules, WeakCipher};
use prost::Message;

const PREAMBLE: &[u8] = b"hrpc\x09\0\xdf";
const CIPHER: WeakCipher = WeakCipher::TripleDes;

fn frame(call_id: i32, message: &impl Message) -> BytesMut {
    let header = RpcRequestHeaderProto {
        rpc_kind: Some(2),
        rpc_op: Some(0),
        call_id,
        ..Default::default()
    };
    let body = [
        header.encode_length_delimited_to_vec(),
        message.encode_length_delimited_to_vec(),
    ]
    .concat();
    (body.len() as u32)
        .to_be_bytes()
        .into_iter()
        .chain(body)
        .collect()
}

fn step(state: SaslState, method: &str, token: &[u8]) -> BytesMut {
    let choice = SaslAuthProto {
        method: method.into(),
        mechanism: "DIGEST-MD5".into(),
        ..Default::default()
    };
    let message = RpcSaslProto {
        version: None,
        state: state.into(),
        token: Some(Bytes::copy_from_slice(token)),
        auth: Some(choice),
    };
    frame(SASL_CALL, &message)
}

fn context() -> BytesMut {
    frame(CONNECTION_CONTEXT, &IpcConnectionContextProto::default())
}

fn call(id: i32) -> BytesMut {
    frame(id, &RequestHeaderProto::default())
}

fn wrap(layer: &mut Layer, plain: &[u8]) -> BytesMut {
    let mut token = BytesMut::new();
    layer.wrap(plain, &mut token).unwrap();
    step(SaslState::Wrap, "", &token)
}

fn take_response(output: &mut BytesMut) -> (RpcResponseHeaderProto, Bytes) {
    let length = output.get_u32() as usize;
    let mut frame = output.split_to(length).freeze();
    (Message::decode_length_delimited(&mut frame).unwrap(), frame)
}

fn take_step(output: &mut BytesMut, state: SaslState) -> RpcSaslProto {
    let (header, mut body) = take_response(output);
    assert_eq!(
        (header.call_id as i32, header.status()),
        (SASL_CALL, RpcStatus::Success)
    );
    let message = RpcSaslProto::decode_length_delimited(&mut body).unwrap();
    assert_eq!((message.state(), body.len()), (state, 0));
    message
}

fn take_wrapped(layer: &mut Layer, output: &mut BytesMut) -> BytesMut {
    let (message, mut plain) = (take_step(output, SaslState::Wrap), BytesMut::new());
    layer.unwrap(message.token(), &mut plain).unwrap();
    plain
}

fn policy(level: Protection) -> Policy {
    Policy {
        protections: vec![level],
        weak_ciphers: vec![CIPHER],
        allow_unwrapped: true,
    }
}

/// Logs in with a token whose identifier is `ann` and whose password is `secret`.
fn log_in(level: Protection, password: &[u8], wraps: bool) -> Result<(), SaslError> {
    let policy = policy(level);
    let mut server = Handshake::new(&policy, None, || 7);
    let (mut channel, mut input, mut output) =
        (Channel::default(), BytesMut::new(), BytesMut::new());
    for byte in [PREAMBLE, &step(SaslState::Negotiate, "", b"")].concat() {
        input.extend_from_slice(&[byte]);
        let next = server.advance(&mut channel, &mut input, &mut output)?;
        assert!(matches!(next, Step::Read));
    }
    let offer = take_step(&mut output, SaslState::Negotiate);
    let password = data_encoding::BASE64.encode(password);
    let challenge = offer.auth.as_ref().unwrap().challenge();
    let (response, layer) = digest::respond(
        challenge,
        "/default",
        "YW5u",
        password.as_bytes(),
        level,
        CIPHER,
    )?;
    input = step(SaslState::Initiate, "TOKEN", &response);
    let next = server.advance(&mut channel, &mut input, &mut output)?;
    assert!(matches!(next, Step::Token(identifier) if identifier == "ann"));
    server.token_found(1, b"secret", &mut channel, &mut output)?;
    assert!(
        take_step(&mut output, SaslState::Success)
            .token()
            .starts_with(b"rspauth=")
    );
    input = match layer {
        Some(mut layer) if wraps => wrap(&mut layer, &context()),
        _ => context(),
    };
    let next = server.advance(&mut channel, &mut input, &mut output)?;
    assert!(matches!(next, Step::Done(Identity::Token { token: 1, .. })));
    Ok(())
}

/// Returns the two ends of an encrypted connection.
fn connect(allow_unwrapped: bool) -> (Layer, Channel) {
    let challenge = digest::Challenge::new("r", "/r", &[Privacy], &[CIPHER], [7; 24]);
    let (response, client) =
        digest::respond(&challenge.encode(), "/r", "ann", b"secret", Privacy, CIPHER).unwrap();
    let (_, server) = challenge
        .read(&response)
        .unwrap()
        .verify(b"secret")
        .unwrap();
    (client.unwrap(), Channel::new(server, allow_unwrapped))
}

#[test]
fn token_login_needs_the_password_and_the_negotiated_protection() {
    for level in [Authentication, Integrity, Privacy] {
        log_in(level, b"secret", true).unwrap();
        let forged = log_in(level, b"sesame", true);
        assert!(matches!(
            forged,
            Err(SaslError::Auth(AuthError::WrongPassword))
        ));
        assert_eq!(
            log_in(level, b"secret", false).is_ok(),
            level == Authentication
        );
    }
}

#[test]
fn login_cannot_be_skipped() {
    let refusal = |input: &[u8]| {
        let (policy, mut channel, mut output) =
            (policy(Privacy), Channel::default(), BytesMut::new());
        let mut server = Handshake::<()>::new(&policy, None, || 7);
        server
            .advance(&mut channel, &mut input.into(), &mut output)
            .err()
    };
    let simple = refusal(b"hrpc\x09\0\0").unwrap();
    assert_eq!(simple.class(), exception::ACCESS_CONTROL);
    let negotiate = step(SaslState::Negotiate, "", b"");
    let endless = step(SaslState::Initiate, "TOKEN", &[0; 100_000]).split_to(99_000);
    for attempt in [
        context(),
        call(0),
        endless,
        negotiate.clone(),
        step(SaslState::Initiate, "SIMPLE", b""),
        step(SaslState::Response, "TOKEN", b""),
        step(SaslState::Success, "TOKEN", b""),
        step(SaslState::Wrap, "TOKEN", &context()),
    ] {
        assert!(refusal(&[PREAMBLE, &negotiate, &attempt].concat()).is_some());
    }
}

#[test]
fn calls_can_span_and_share_wrapped_messages() {
    let calls = [call(0), call(1), call(2)].concat();
    for size in 1..=calls.len() {
        let (mut client, mut channel) = connect(false);
        let mut input: BytesMut = calls
            .chunks(size)
            .flat_map(|piece| wrap(&mut client, piece))
            .collect();
        for id in 0..3 {
            let frame = channel.take_frame(&mut input).unwrap();
            assert!(matches!(frame, Some(Frame::Call(call)) if call.header.call_id == id));
        }
    }
}

#[test]
fn responses_share_messages_but_are_never_split() {
    let ((mut client, mut channel), mut output) = (connect(false), BytesMut::new());
    let batches: [&[usize]; 3] = [&[10, 20, 30_000], &[100_000], &[0, 40]];
    for length in batches.concat() {
        put_success(
            channel.responses(&mut output),
            &Default::default(),
            None,
            &vec![1; length],
        );
    }
    channel.flush(&mut output).unwrap();
    for batch in batches {
        let mut plain = take_wrapped(&mut client, &mut output);
        for length in batch {
            assert_eq!(take_response(&mut plain).1, vec![1_u8; *length]);
        }
        assert!(plain.is_empty());
    }
    assert!(output.is_empty());
}

#[test]
fn unwrapped_calls_need_the_setting_and_cannot_follow_wrapped_ones() {
    assert!(connect(false).1.take_frame(&mut call(0)).is_err());
    let (mut client, mut channel) = connect(true);
    for mut input in [call(0), wrap(&mut client, &call(1))] {
        assert!(channel.take_frame(&mut input).unwrap().is_some());
    }
    assert!(channel.take_frame(&mut call(2)).is_err());
}

#[test]
fn replayed_call_gets_a_wrapped_fatal_error() {
    let ((mut client, mut channel), mut output) = (connect(false), BytesMut::new());
    let mut input = BytesMut::from(&wrap(&mut client, &call(0)).repeat(2)[..]);
    assert!(channel.take_frame(&mut input).unwrap().is_some());
    let error = channel.take_frame(&mut input).unwrap_err();
    channel.put_error(&mut output, &error);
    let (header, _) = take_response(&mut take_wrapped(&mut client, &mut output));
    assert_eq!(header.error_detail(), RpcErrorCode::FatalUnauthorized);
}

#[test]
fn naming_another_user_makes_the_ticket_owner_a_proxy() {
    let rules = NameRules::parse(&["DEFAULT".into()], "HOME").unwrap();
    let owner = UserName {
        full: "hive/host@HOME".into(),
        short: "hive".into(),
    };
    let resolve =
        |claimed: Option<&str>| KerberosUser::new(owner.clone(), claimed.map(Into::into), &rules);
    for claimed in [
        None,
        Some("hive/host@HOME"),
        Some("hive/other@HOME"),
        Some("hive"),
    ] {
        let user = resolve(claimed).unwrap();
        assert_eq!((&user.effective, user.real.as_ref()), (&owner, None));
    }
    for claimed in ["hdfs", "hdfs/x@HOME"] {
        let user = resolve(Some(claimed)).unwrap();
        assert_eq!(
            (&*user.effective.short, user.real.as_ref()),
            ("hdfs", Some(&owner))
        );
    }
    assert!(resolve(Some("hdfs/x@ANY.REALM")).is_err());
}
