//! Tests that need no cluster. They also make `cargo test` build the binary for `tests/harness`.

use std::process::Command;

#[test]
fn mistakes_are_reported_with_their_remedy() {
    for (arguments, expected) in [
        ("serve -D s3.domains=s3.example.org:80", "s3.domains"),
        ("serve -D s3.https_key=key.pem", "s3.https_certificate"),
        ("dev --dir /no/such/cluster", "hadal dev"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_hadal-s3"));
        let output = command
            .env_clear()
            .args(arguments.split(' '))
            .output()
            .unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && stderr.contains(expected),
            "{stderr}"
        );
    }
}

/// A thread that is inside libkrb5 would abort the process after that library's destructor.
#[test]
fn exit_runs_no_destructors_of_libraries() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hadal-s3"));
    let output = command.env("LD_DEBUG", "files").arg("-V").output().unwrap();
    let trace = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && output.stdout.starts_with(b"hadal"));
    assert!(
        trace.contains("calling init") && !trace.contains("calling fini"),
        "{trace}"
    );
}
