//! Fuzzes the path and parameters of a WebHDFS request.
#![no_main]

use libfuzzer_sys::fuzz_target;
use parameters::{PREFIX, Parameters, escape_path, file_path};

#[allow(dead_code, unreachable_pub)]
#[path = "../../../nodes/frontends/http/src/parameters.rs"]
mod parameters;

#[path = "stubs/exception.rs"]
mod exception;

fuzz_target!(|url: &str| {
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    if let Ok(path) = file_path(path) {
        assert!(path.starts_with('/'));
        let url = format!("{PREFIX}{}", escape_path(&path));
        assert_eq!(file_path(&url).unwrap(), path);
    }
    let Ok(parameters) = Parameters::parse(query) else {
        return;
    };
    drop(parameters.op());
    drop(parameters.flag("recursive", false));
    drop(parameters.number("length", i64::MAX as u64));
    drop(parameters.time("modificationtime"));
    drop(parameters.replication());
    drop(parameters.permission("permission"));
    drop(parameters.path("destination"));
    drop(parameters.paths("sources"));
    // Parameters must survive a redirect unchanged.
    let reparsed = Parameters::parse(&parameters.query(&[], &[])).unwrap();
    assert_eq!(reparsed, parameters);
});
