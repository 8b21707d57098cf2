//! Tests that file names cannot inject control sequences into the terminal that displays them.

use harness::{TestCluster, hadal, run, take_turn};
use std::process::Command;

/// Runs `hadal ARGS` on a pseudo-terminal, using util-linux's `script`, and returns its standard
/// output.
fn on_terminal(cluster: &TestCluster, args: &str) -> String {
    let line = format!("{} {args}", hadal().display());
    let mut script = Command::new("script");
    script.args(["-qec", &line, "/dev/null"]);
    run(script.env("HADAL_CONFIG", cluster.root().join("client.toml")))
        .ok()
        .stdout
}

#[test]
fn names_with_control_characters_are_masked_on_a_terminal_only() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    let name = "/a\u{1b}]0;owned\u{7}b\nc\u{9b}d";
    cluster.dfs(&["-mkdir", name]).ok();
    for command in [
        "dfs -ls /",
        "dfs -ls -R /",
        "dfs -find /",
        "dfs -count '/*'",
        "dfs -du /",
    ] {
        let output = on_terminal(&cluster, command);
        assert!(
            output.contains("/a?]0;owned?b?c?d"),
            "{command}: {output:?}"
        );
    }
    let output = on_terminal(&cluster, "--quiet fsck / -files");
    assert!(
        !output.contains(['\u{1b}', '\u{7}', '\u{9b}']),
        "{output:?}"
    );
    // Names are left unchanged when the output is not a terminal.
    let listed = cluster.ls("/");
    assert_eq!(listed, format!("{name}\n"));
    let masked = cluster.dfs(&["-ls", "-q", "-C", "/"]).ok().stdout;
    assert_eq!(masked, "/a?]0;owned?b?c?d\n");
}
