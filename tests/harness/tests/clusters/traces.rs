//! Tests that a trace follows a client's calls through every kind of node.

use harness::{TestCluster, eventually, run, take_turn};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

fn receive(mut stream: &TcpStream) -> std::io::Result<ExportTraceServiceRequest> {
    let (mut reader, mut length) = (BufReader::new(stream), 0);
    for line in reader.by_ref().lines() {
        match line?.to_lowercase().split_once(": ") {
            Some(("content-length", value)) => length = value.parse().unwrap(),
            None if length > 0 => break,
            _ => {}
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")?;
    Ok(ExportTraceServiceRequest::decode(&body[..])?)
}

/// Starts an OTLP collector. Returns its URL and the list that received spans are added to.
fn collector() -> (String, Arc<Mutex<Vec<Span>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let spans = Arc::<Mutex<Vec<Span>>>::default();
    let collected = Arc::clone(&spans);
    std::thread::spawn(move || {
        for request in listener
            .incoming()
            .flatten()
            .flat_map(|stream| receive(&stream))
        {
            let scopes = request
                .resource_spans
                .into_iter()
                .flat_map(|it| it.scope_spans);
            collected
                .lock()
                .unwrap()
                .extend(scopes.flat_map(|it| it.spans));
        }
    });
    (url, spans)
}

/// Formats the names of a span and its descendants, ordered by start time.
fn outline(span: &Span, all: &[Span]) -> String {
    let mut children: Vec<_> = all
        .iter()
        .filter(|it| it.parent_span_id == span.span_id)
        .collect();
    children.sort_by_key(|child| child.start_time_unix_nano);
    let children: Vec<_> = children.iter().map(|child| outline(child, all)).collect();
    match children.is_empty() {
        true => span.name.clone(),
        false => format!("{} ({})", span.name, children.join(", ")),
    }
}

#[test]
fn trace_of_a_write_covers_all_node_types() {
    let _turn = take_turn();
    let (url, spans) = collector();
    let exporting = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &*url),
        ("OTEL_BSP_SCHEDULE_DELAY", "50"),
        ("HADAL_CLIENT__CALLER_CONTEXT", "job-7"),
    ];
    let cluster = TestCluster::start_with_environment(3, &exporting);
    cluster.write_local("f", "content");
    run(cluster.command().args(["dfs", "-put", "-d", "f", "/f"])).ok();
    eventually("the trace is complete", || {
        let spans = spans.lock().unwrap();
        let root = spans.iter().find(|span| span.name == "hadal dfs");
        let outline = outline(root.ok_or("the command's span is missing")?, &spans);
        let mut attributes = spans.iter().flat_map(|span| &span.attributes);
        attributes
            .find(|it| it.key == "caller_context")
            .ok_or("no span has the caller context")?;
        let parts = [
            "Create (write edits, write edits",
            "write block (write block (write block))",
            "Complete (write edits, write edits",
        ];
        parts
            .iter()
            .all(|part| outline.contains(part))
            .then_some(())
            .ok_or(outline)
    });
}
