//! Serves Hadoop's JMX beans at `/jmx`, for dashboards and exporters built for HDFS.
//!
//! Every attribute is measured or true by construction. One that is unknown is left out, because an
//! alert on an invented value can never fire.

mod activity;
#[cfg(test)]
mod constants;
pub(crate) mod datanode;
pub(crate) mod journalnode;
pub(crate) mod namenode;
pub(crate) mod top_users;

use crate::process::Usage;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// The query parameters.
#[derive(Deserialize, Default)]
#[serde(default)]
pub(crate) struct QueryParams {
    /// A bean name pattern, in which `*` matches any text.
    qry: Option<String>,
    /// A single attribute, in the form `BEAN::ATTRIBUTE`.
    get: Option<String>,
}

impl QueryParams {
    /// Returns whether the query selects the bean, or one of its attributes.
    fn wants(&self, bean: &str) -> bool {
        match (&self.get, &self.qry) {
            (Some(get), _) => get.split_once("::").is_some_and(|(name, _)| name == bean),
            (None, pattern) => pattern.as_ref().is_none_or(|it| matches(it, bean)),
        }
    }

    /// Selects the requested beans and builds the response, as HDFS does. Returns all beans if the
    /// query has no filter, and an empty list if the pattern matches none.
    pub(crate) fn reply(&self, beans: Vec<Value>) -> Response {
        let found = match &self.get {
            Some(get) => match get.split_once("::") {
                Some((bean, attribute)) => single_attribute(&beans, bean, attribute),
                None => Err(StatusCode::BAD_REQUEST),
            },
            None => Ok(beans
                .into_iter()
                .filter(|it| self.wants(name(it)))
                .collect()),
        };
        let (status, body) = match found {
            Ok(beans) => (StatusCode::OK, json!({ "beans": beans })),
            Err(status) => (status, json!({"result": "ERROR"})),
        };
        let kind = [(CONTENT_TYPE, "application/json; charset=utf8")];
        (status, kind, format!("{body:#}")).into_response()
    }
}

fn name(bean: &Value) -> &str {
    bean["name"].as_str().unwrap_or_default()
}

fn single_attribute(
    beans: &[Value],
    bean_name: &str,
    attribute: &str,
) -> Result<Vec<Value>, StatusCode> {
    let bean = beans.iter().find(|bean| name(bean) == bean_name);
    let value = bean.and_then(|bean| bean.get(attribute));
    let value = value.ok_or(StatusCode::NOT_FOUND)?;
    Ok(vec![json!({"name": bean_name, attribute: value})])
}

/// Returns whether a name matches a pattern, in which `*` matches any text.
fn matches(pattern: &str, name: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else {
        return pattern == name;
    };
    let Some(mut remaining) = name.strip_prefix(prefix) else {
        return false;
    };
    let mut parts = rest.split('*').peekable();
    while let Some(part) = parts.next() {
        if parts.peek().is_none() {
            return remaining.ends_with(part);
        }
        match remaining.find(part) {
            Some(at) => remaining = &remaining[at + part.len()..],
            None => return false,
        }
    }
    true
}

/// Builds a bean from its name, class, and attributes. Attributes that are `null` are left out.
fn bean(name: &str, class: &str, attributes: Value) -> Value {
    let mut bean = Map::new();
    bean.insert("name".into(), name.into());
    bean.insert("modelerType".into(), class.into());
    if let Value::Object(attributes) = attributes {
        bean.extend(attributes.into_iter().filter(|(_, it)| !it.is_null()));
    }
    Value::Object(bean)
}

/// The resources of the node's process.
pub(crate) struct Process {
    usage: Usage,
    memory_limit: usize,
}

impl Process {
    pub(crate) fn now(memory_limit: usize) -> Self {
        Self {
            usage: Usage::now(),
            memory_limit,
        }
    }
}

/// Builds the beans that every Java process has. Hadal has no managed heap or garbage collector, so
/// all memory is reported as one pool.
fn jvm(process: &Process, service: &str, host: &str) -> Vec<Value> {
    let usage = &process.usage;
    let max_megabytes = process.memory_limit as f64 / f64::from(1 << 20);
    let megabytes = usage.resident_bytes as f64 / f64::from(1 << 20);
    let memory = json!({
        "committed": usage.resident_bytes,
        "init": -1,
        "max": process.memory_limit,
        "used": usage.resident_bytes,
    });
    vec![
        bean(
            &format!("Hadoop:service={service},name=JvmMetrics"),
            "JvmMetrics",
            json!({
                "tag.Context": "jvm",
                "tag.ProcessName": service,
                "tag.Hostname": host,
                "MemNonHeapUsedM": 0.0,
                "MemNonHeapCommittedM": 0.0,
                "MemNonHeapMaxM": -1.0,
                "MemHeapUsedM": megabytes,
                "MemHeapCommittedM": megabytes,
                "MemHeapMaxM": max_megabytes,
                "MemMaxM": max_megabytes,
                "GcCount": 0,
                "GcTimeMillis": 0,
                "GcCountConcurrentMarkSweep": 0,
                "GcTimeMillisConcurrentMarkSweep": 0,
            }),
        ),
        bean(
            "java.lang:type=Memory",
            "sun.management.MemoryImpl",
            json!({"HeapMemoryUsage": memory, "NonHeapMemoryUsage": {
                "committed": 0, "init": -1, "max": -1, "used": 0,
            }}),
        ),
        bean(
            "java.lang:type=Threading",
            "sun.management.ThreadImpl",
            json!({"ThreadCount": usage.threads}),
        ),
        bean(
            "java.lang:type=Runtime",
            "sun.management.RuntimeImpl",
            json!({"StartTime": started_ms(usage), "VmName": "none"}),
        ),
        bean(
            "java.lang:type=OperatingSystem",
            "com.sun.management.internal.OperatingSystemImpl",
            json!({
                "OpenFileDescriptorCount": usage.open_files,
                "MaxFileDescriptorCount": usage.open_files_max,
                "ProcessCpuTime": (usage.cpu_seconds * 1e9) as u64,
            }),
        ),
    ]
}

fn started_ms(usage: &Usage) -> u64 {
    (usage.started * 1000.0) as u64
}

fn share(part: u64, total: u64) -> f64 {
    match total {
        0 => 0.0,
        total => part as f64 * 100.0 / total as f64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn beans_are_found_by_name_and_by_pattern() {
        let bean = "Hadoop:service=NameNode,name=FSNamesystem";
        for pattern in [
            bean,
            "*:*",
            "Hadoop:*",
            "Hadoop:service=NameNode,name=*",
            "Hadoop:*,name=FSNamesystem",
        ] {
            assert!(matches(pattern, bean), "{pattern}");
        }
        for pattern in [
            "",
            "java.lang:*",
            "Hadoop:service=NameNode",
            "Hadoop:*,name=FS",
        ] {
            assert!(!matches(pattern, bean), "{pattern}");
        }
    }
}
