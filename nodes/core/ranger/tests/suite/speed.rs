//! Prints the cost of a decision under 10,000 policies of each shape.

use crate::compile;
use hadal_ranger::{Access, Request};
use serde_json::{Value, json};
use std::hint::black_box;
use std::time::Instant;

#[test]
#[ignore = "a measurement; run it with --release and --nocapture"]
fn time_per_decision() {
    let paths = Vec::from_iter((0..1_000).map(|n| format!("/data/bob/t{}/part-00001.csv", n * 7)));
    let groups = &["staff".to_owned(), "ops".to_owned()];
    for (shape, is_excludes) in [
        ("/data/bob/t#", false),
        ("/data/{USER}/t#", false),
        ("/data/*/t#", false),
        ("*/t#/*.csv", false),
        ("/data/*", false),
        ("/data/t#", true),
    ] {
        let policies = Value::from_iter((0..10_000).map(|id| {
            let values = [shape.replace('#', &id.to_string())];
            let path = json!({"values": values, "isRecursive": true, "isExcludes": is_excludes});
            let items = json!([{"accesses": [{"type": "read"}], "users": [format!("u{id}")]}]);
            json!({"id": id, "resources": {"path": path}, "denyPolicyItems": items})
        }));
        let set = compile(&json!({"policies": policies}));
        let rounds = (0..100).map(|_| {
            let start = Instant::now();
            for path in &paths {
                black_box(set.decide(&Request {
                    user: "bob",
                    groups,
                    path,
                    owner: None,
                    access: Access::Read,
                    time_ms: 0,
                }));
            }
            start.elapsed() / paths.len() as u32
        });
        println!(
            "{shape} (isExcludes: {is_excludes}): {:?}",
            rounds.min().unwrap()
        );
    }
}
