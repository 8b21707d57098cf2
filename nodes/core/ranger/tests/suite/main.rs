//! Tests the parser and the engine.

mod examples;
mod random;
mod speed;

use hadal_ranger::{PolicySet, Verdict};
use serde_json::Value;

fn compile(json: &Value) -> PolicySet {
    PolicySet::parse(json.to_string().as_bytes()).unwrap()
}

fn outcome(verdict: Verdict<'_>) -> (&'static str, Option<i64>) {
    match verdict {
        Verdict::Allow(policy) => ("allow", Some(policy.id())),
        Verdict::Deny(policy) => ("deny", Some(policy.id())),
        Verdict::Undecided => ("undecided", None),
    }
}
