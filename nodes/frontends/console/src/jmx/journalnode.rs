//! The JournalNode's JMX beans.

use super::{Process, bean, jvm, started_ms};
use crate::options::Member;
use hadal_proto::qjournal::JournalState;
use serde_json::{Map, Value, json};

/// Builds the beans. The journal's bean is named after the nameservice, as in HDFS, where one
/// JournalNode can host several journals.
pub(crate) fn beans(
    process: &Process,
    local: &Member,
    nameservice: &str,
    state: Option<&JournalState>,
) -> Vec<Value> {
    let host = local.address.host();
    let mut beans = jvm(process, "JournalNode", &host);
    if let Some(state) = state {
        beans.extend([
            info(process, local, nameservice, state),
            journal(nameservice, state, &host),
        ]);
    }
    beans
}

fn info(process: &Process, local: &Member, nameservice: &str, state: &JournalState) -> Value {
    let mut journals = Map::new();
    let is_formatted = state.info.is_some().to_string();
    journals.insert(nameservice.to_owned(), json!({"Formatted": is_formatted}));
    let clusters = state.info.iter().map(|info| info.cluster_id.to_string());
    let attributes = json!({
        "HostAndPort": local.address.to_string(),
        "ClusterIds": clusters.collect::<Vec<_>>(),
        "Version": env!("CARGO_PKG_VERSION"),
        "JNStartedTimeInMillis": started_ms(&process.usage),
        // HDFS encodes this JSON object as a string.
        "JournalsStatus": Value::Object(journals).to_string(),
    });
    let class = "org.apache.hadoop.hdfs.qjournal.server.JournalNode";
    bean(
        "Hadoop:service=JournalNode,name=JournalNodeInfo",
        class,
        attributes,
    )
}

fn journal(nameservice: &str, state: &JournalState, host: &str) -> Value {
    let class = format!("Journal-{nameservice}");
    let attributes = json!({
        "tag.Context": "dfs",
        "tag.ProcessName": "JournalNode",
        "tag.Hostname": host,
        "LastWriterEpoch": state.writer.0,
        "LastPromisedEpoch": state.promised.0,
        "LastWrittenTxId": state.last.0,
        "CurrentLagTxns": state.committed.txid.0.saturating_sub(state.last.0),
    });
    let name = format!("Hadoop:service=JournalNode,name={class}");
    bean(&name, &class, attributes)
}
