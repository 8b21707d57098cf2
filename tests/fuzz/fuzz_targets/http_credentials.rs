//! Fuzzes the cookies, delegation tokens and grants in HTTP requests.
#![no_main]
#![allow(dead_code)]

use libfuzzer_sys::fuzz_target;
use std::time::Duration;

#[path = "../../../nodes/frontends/http/src/cookie.rs"]
mod cookie;
#[path = "stubs/exception.rs"]
mod exception;
#[path = "../../../nodes/frontends/http/src/grant.rs"]
mod grant;
#[path = "../../../nodes/frontends/http/src/parameters.rs"]
mod parameters;
#[path = "../../../nodes/frontends/http/src/url_token.rs"]
mod url_token;

fuzz_target!(|bytes: &[u8]| {
    let cookies = cookie::Cookies::new(&[7; 32], "nn1", true);
    assert!(cookies.find([bytes], 1_000).is_err());

    // No name may be able to change the other fields of a cookie.
    let text = String::from_utf8_lossy(bytes).into_owned();
    let session = cookie::Session {
        user: text.clone(),
        principal: text.clone(),
    };
    let [issued, _] = cookies.issue(&session, Duration::from_secs(1), 0);
    assert_eq!(cookies.find([issued.as_bytes()], 0), Ok(session));
    assert!(cookies.find([issued.as_bytes()], 1_000).is_err());

    for text in [text, data_encoding::BASE64URL_NOPAD.encode(bytes)] {
        if let Some(token) = url_token::decode(&text) {
            let encoded = url_token::encode(&token, "kind", "service");
            assert_eq!(url_token::decode(&encoded), Some(token));
        }
    }
    let version = hadal_types::FormatVersion::CURRENT;
    drop(hadal_proto::decode::<grant::Grant>(
        bytes.to_vec().into(),
        version,
    ));
});
