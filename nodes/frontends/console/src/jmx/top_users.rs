//! The `TopUserOpCounts` attribute, in which HDFS's `nntop` reports the busiest users.

use super::{QueryParams, name};
use chrono::DateTime;
use hadal_proto::usage::{LoadWindow, RANKING_MAX};
use serde_json::{Value, json};

const BEAN: &str = "Hadoop:service=NameNode,name=FSNamesystemState";

pub(crate) fn is_wanted(query: &QueryParams) -> bool {
    query.wants(BEAN)
}

/// Adds the attribute to its bean. As in HDFS, it is a string that contains JSON.
pub(crate) fn add(beans: &mut [Value], windows: &[LoadWindow], now_ms: u64) {
    let now = DateTime::from_timestamp_millis(now_ms.cast_signed()).unwrap_or_default();
    let counts = json!({
        "timestamp": now.format("%Y-%m-%dT%H:%M:%S%z").to_string(),
        "windows": windows.iter().map(window).collect::<Value>(),
    });
    if let Some(bean) = beans.iter_mut().find(|it| name(it) == BEAN) {
        bean["TopUserOpCounts"] = counts.to_string().into();
    }
}

fn window(window: &LoadWindow) -> Value {
    let each = window.operations.iter().map(|it| {
        let users = it.top.iter().map(|user| (&user.name, user.calls));
        operation(&it.name, it.total.calls, users)
    });
    let users = window.users.iter().map(|it| (&it.name, it.total.calls));
    let all = (window.total.calls > 0).then(|| operation("*", window.total.calls, users));
    json!({"windowLenMs": window.length_ms, "ops": each.chain(all).collect::<Value>()})
}

fn operation<'a>(name: &str, total: u64, users: impl Iterator<Item = (&'a String, u64)>) -> Value {
    let users = users
        .take(RANKING_MAX)
        .map(|(user, count)| json!({"user": user, "count": count}));
    json!({"opType": name, "topUsers": users.collect::<Value>(), "totalCount": total})
}
