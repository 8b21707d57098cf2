//! Fuzzes the URL and host of an S3 request, which are decoded before it is authenticated.
#![no_main]

use hadal_proto::key::{Key, shown_name};
use head::{Domains, Head};
use libfuzzer_sys::fuzz_target;
use query::Query;

#[allow(dead_code)]
#[path = "../../../nodes/frontends/s3/src/head.rs"]
mod head;
#[allow(dead_code)]
#[path = "../../../nodes/frontends/s3/src/query.rs"]
mod query;

fuzz_target!(|text: &str| {
    let (url, host) = text.split_once(' ').unwrap_or((text, "bucket.s3"));
    let request = hyper::Request::get(url).header("host", host);
    let Ok(request) = request.body(()) else {
        return;
    };
    let domains = Domains(["s3".to_owned()].into());
    let Ok(mut head) = Head::parse(request.into_parts().0, &domains) else {
        return;
    };
    // A key must neither leave its bucket nor alias another key.
    if let Ok(key) = Key::new(head.key.as_str()) {
        let path = key.path_in("/bucket");
        let relative = path.strip_prefix("/bucket/").unwrap();
        assert!(!relative.split('/').any(|it| matches!(it, "" | "." | "..")));
        assert_eq!(shown_name(relative), head.key.trim_end_matches('/'));
    }
    // s3s must get the same parameters that the gateway has checked.
    if let Ok(request) = head.take_request(s3s::Body::empty()) {
        let query = Query::parse(request.uri().query().unwrap_or_default()).unwrap();
        assert!(query.iter().eq(head.query.iter()));
    }
});
