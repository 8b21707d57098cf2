//! Steps and checks that many tests share. They panic if they fail or time out.

use crate::{Output, TestCluster, eventually, run};
use std::path::{Path, PathBuf};

/// Asserts that `text` contains all of `parts`.
#[track_caller]
pub fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} not found in: {text}");
    }
}

/// Repeats `command` until it exits with code 0.
pub fn await_success(description: &str, command: impl Fn() -> Output) {
    eventually(description, || {
        let output = command();
        (output.code == 0).then_some(()).ok_or(output.stderr)
    });
}

/// Waits until `read` returns text that contains all of `parts`, and returns that text.
pub fn await_text(parts: &[&str], read: impl Fn() -> String) -> String {
    eventually(&format!("the text contains {parts:?}"), || {
        let text = read();
        let has_all = parts.iter().all(|part| text.contains(part));
        if has_all { Ok(text) } else { Err(text) }
    })
}

/// Returns the sorted paths at any depth under `dir` whose names begin with `prefix`.
#[must_use]
pub fn find_files(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    // A running node may remove a directory at any time.
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(prefix) {
            found.push(entry.path());
        }
        found.extend(find_files(&entry.path(), prefix));
    }
    found.sort();
    found
}

impl TestCluster {
    /// Like [`Self::run`], with the arguments separated by spaces.
    pub fn hadal(&self, line: &str) -> Output {
        run(self.command().args(line.split(' ')))
    }

    /// Runs `hadal namenode` with a startup option, such as `-format`, as the node `id`.
    pub fn namenode(&self, id: &str, args: &[&str]) -> Output {
        let mut command = self.command();
        command.args(["namenode", "--id", id]).args(args);
        run(command.arg("--config").arg(self.config_file(id)))
    }

    /// Kills these nodes, in order.
    pub fn kill_nodes(&self, ids: &[&str]) {
        ids.iter().for_each(|id| self.kill_node(id));
    }

    /// Restarts these nodes, in order.
    pub fn start_nodes(&self, ids: &[&str]) {
        ids.iter().for_each(|id| self.start_node(id));
    }

    /// Makes the active NameNode save an image.
    pub fn save_namespace(&self) {
        self.hadal("dfsadmin -safemode enter").ok();
        self.hadal("dfsadmin -saveNamespace").ok();
        self.hadal("dfsadmin -safemode leave").ok();
    }

    /// Returns the content of a text file in the cluster.
    #[track_caller]
    pub fn cat(&self, path: &str) -> String {
        self.dfs(&["-cat", path]).ok().stdout
    }

    /// Returns the paths in a directory of the cluster, one per line.
    #[track_caller]
    pub fn ls(&self, path: &str) -> String {
        self.dfs(&["-ls", "-C", path]).ok().stdout
    }

    /// Waits until a file can be read, and has exactly this content.
    pub fn await_content(&self, path: &str, content: &str) {
        eventually(&format!("{path} has its content"), || {
            let read = self.dfs(&["-cat", path]);
            let is_intact = read.code == 0 && read.stdout == content;
            is_intact.then_some(()).ok_or(read.stderr)
        });
    }

    /// Uploads a local file as soon as the cluster accepts it, replacing `path`.
    pub fn await_put(&self, local: &str, path: &str) {
        await_success("a put succeeds", || self.dfs(&["-put", "-f", local, path]));
    }

    /// Waits until `dfsadmin -report` contains all of `parts`.
    pub fn await_report(&self, parts: &[&str]) {
        await_text(parts, || self.hadal("dfsadmin -report").stdout);
    }
}
