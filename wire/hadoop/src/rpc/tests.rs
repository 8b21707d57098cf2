//! Decoding tests that use both captured client traffic and malformed input.

use super::*;
use crate::client::TextProto;
use data_encoding::HEXLOWER;
use proptest::prelude::*;

/// Captured from Hadoop 3.5.0 running `hdfs dfs -ls /data` as user `ann`: the preamble, the context
/// and a `getFileInfo` call.
const LS: &str = "687270630900000000005a21080210001805221069423fa51d494aa082c85768db531a6c28013a050a03434c49\
    3712050a03616e6e1a2e6f72672e6170616368652e6861646f6f702e686466732e70726f746f636f6c2e436c69656e7450726f746f636f6c\
    0000006a21080210001800221069423fa51d494aa082c85768db531a6c28003a050a03434c49\
    3f0a0b67657446696c65496e666f122e6f72672e6170616368652e6861646f6f702e686466732e70726f746f636f6c2e436c69656e7450726f746f636f6c1801\
    070a052f64617461";

fn bytes(hex: &str) -> BytesMut {
    HEXLOWER.decode(hex.as_bytes()).unwrap()[..].into()
}

/// Feeds the input one byte at a time. No item may be decoded until it is complete.
#[test]
fn decodes_java_preamble_context_and_call() {
    let mut buffer = BytesMut::new();
    let (mut preamble, mut frames) = (None, Vec::new());
    for byte in bytes(LS) {
        buffer.put_u8(byte);
        match preamble {
            None => preamble = take_preamble(&mut buffer).unwrap(),
            Some(_) => frames.extend(take_frame(&mut buffer).unwrap()),
        }
    }
    assert_eq!(preamble, Some(Authentication::Simple));
    let [Frame::Context(context), Frame::Call(call)] = &frames[..] else {
        panic!("{frames:?}");
    };
    let user = context.user_info.as_ref().unwrap();
    assert_eq!(user.effective_user.as_deref(), Some("ann"));
    assert_eq!(call.method.method_name, "getFileInfo");
    assert_eq!((call.header.call_id, call.header.client_id.len()), (0, 16));
    assert_eq!(call.request::<TextProto>().unwrap().value, "/data");
    assert!(buffer.is_empty());
}

#[test]
fn unsupported_clients_get_an_explanation() {
    let final_response = |input: &[u8]| {
        let error = take_preamble(&mut BytesMut::from(input)).unwrap_err();
        String::from_utf8_lossy(&error.final_response()).into_owned()
    };
    assert!(final_response(b"GET / HTTP/1.1\r\n").starts_with("HTTP/1.1 404 Not Found\r\n"));
    assert!(final_response(b"hrpc\x0a\0\0").contains("cannot communicate with client version 10"));
    // Hadoop 1 expects the call ID, the status and two length-prefixed strings.
    let old = final_response(b"hrpc\x04\0\0");
    assert!(old.contains("org.apache.hadoop.ipc.RPC$VersionMismatch"));
    assert!(final_response(b"hrpc\x09\0\x07").contains("Unknown auth protocol:7"));
}

#[test]
fn oversized_call_is_rejected() {
    let mut buffer = BytesMut::from(&b"\x7f\xff\xff\xff"[..]);
    assert_eq!(
        take_frame(&mut buffer),
        Err(RpcError::TooLong {
            length: 0x7fff_ffff
        })
    );
}

/// A response's length prefix must match its contents exactly, because the Java client closes the
/// connection if any bytes are left over.
#[test]
fn response_length_prefix_is_exact() {
    let call = RpcRequestHeaderProto {
        call_id: 7,
        ..Default::default()
    };
    let mut out = BytesMut::new();
    put_success(
        &mut out,
        &call,
        Some(5),
        &TextProto { value: "x".into() }.encode_length_delimited_to_vec(),
    );
    put_failure(
        &mut out,
        &call,
        RpcErrorCode::ErrorApplication,
        "java.io.IOException",
        "why",
    );
    let mut responses = Vec::new();
    while let Some(length) = frame_length(&out).unwrap() {
        let mut response = out.split_to(length).freeze();
        response.advance(4);
        responses.push((
            RpcResponseHeaderProto::decode_length_delimited(&mut response).unwrap(),
            response,
        ));
    }
    let [(success, body), (failure, failure_body)] = &responses[..] else {
        panic!("{responses:?}");
    };
    assert_eq!(
        (success.call_id, success.state_id, success.status()),
        (7, Some(5), RpcStatus::Success)
    );
    assert_eq!(
        TextProto::decode_length_delimited(body.clone())
            .unwrap()
            .value,
        "x"
    );
    assert_eq!(
        (failure.status(), failure.error_msg.as_deref()),
        (RpcStatus::Error, Some("why"))
    );
    assert!(failure_body.is_empty());
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(input in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = take_preamble(&mut BytesMut::from(&input[..]));
        let _ = take_frame(&mut BytesMut::from(&input[..]));
    }

    /// Corrupts one byte of real traffic, so that the length prefix is usually valid.
    #[test]
    fn corrupted_frames_never_panic(at in 0usize..400, byte: u8) {
        let mut input = bytes(LS);
        let at = at % input.len();
        input[at] = byte;
        if let Ok(Some(_)) = take_preamble(&mut input) {
            while let Ok(Some(frame)) = take_frame(&mut input) {
                if let Frame::Call(call) = frame {
                    let _ = call.request::<crate::client::CreateRequestProto>();
                }
            }
        }
    }
}

#[test]
fn caller_context_with_invalid_utf8_does_not_fail_the_call() {
    let field = b"\x3a\x07\x0a\x02q\xff\x12\x01s";
    let call = Call {
        header: RpcRequestHeaderProto::decode(&field[..]).unwrap(),
        method: RequestHeaderProto::default(),
        body: Bytes::new(),
    };
    let context = call.caller_context().unwrap();
    assert_eq!(
        (context.text(), context.signature()),
        ("q\u{fffd}", &b"s"[..])
    );
}
