//! Fuzzes the parser for Ranger's policies, and the engine with whatever the parser accepts. The
//! input is JSON, optionally followed by a NUL and a path. Seed the corpus with a copy of
//! `nodes/core/ranger/tests/samples`.
#![no_main]

use hadal_ranger::{Access, PolicySet, Request, Verdict};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let mut parts = bytes.splitn(2, |byte| *byte == 0);
    let Ok(set) = PolicySet::parse(parts.next().unwrap_or_default()) else {
        return;
    };
    let name = String::from_utf8_lossy(parts.next().unwrap_or(b"bob/pii"));
    let (user, groups, path) = ("bob", &["staff".to_owned()], &format!("/home/{name}"));
    for access in Access::ALL {
        let request = Request {
            user,
            groups,
            path,
            owner: Some("ann"),
            access,
            time_ms: 1_800_000_000_000,
        };
        let is_denied = matches!(set.decide(&request), Verdict::Deny(_));
        assert_eq!(set.denial(&request).is_some(), is_denied);
        assert!(!is_denied || set.may_deny_below(user, groups, "/home", request.time_ms));
    }
});
