//! The truncate and concat operations, which change the length of a closed file without writing to
//! it.

use super::super::nodes::{BLOCK_BYTES, wait_ms};
use super::{Client, FILE_BYTES_MAX};

/// The number of times a client checks whether a truncate has finished, and the delay between
/// checks.
const CLOSE_ATTEMPTS: u32 = 20;
const CLOSE_PAUSE_MS: u64 = 250;

impl Client {
    pub(super) async fn truncate(&mut self) {
        let Some(id) = self.random_closed_file() else {
            return;
        };
        let path = self.tree().path(id);
        let mut length = self.file(id, |file| file.written);
        length = self.rng.range(0, length);
        if self.rng.chance(1, 4) {
            length -= length % BLOCK_BYTES;
        }
        self.tree_mut().entry_mut(id).attributes.touch();
        self.file(id, |file| file.begin_resize(length));
        let work = self.dfs.truncate(&path, length);
        let description = format!("truncate {path} to {length}");
        let Some(is_done) = self.expect_success(description, work).await else {
            return;
        };
        self.file(id, |file| file.acknowledge_truncate());
        if is_done || self.await_close(&path).await {
            let number = self.fresh_number();
            self.file(id, |file| file.finish_resize(length, number));
            let counter = ["truncates with recovery", "truncates at a block boundary"];
            self.ctx.handle.count(counter[usize::from(is_done)], 1);
            self.read_file(id).await;
        }
    }

    /// Waits for the file to be closed. Returns `false` on timeout, in which case the checks at the
    /// end of the run wait for the file instead.
    async fn await_close(&self, path: &str) -> bool {
        for _ in 0..CLOSE_ATTEMPTS {
            wait_ms(&self.env, CLOSE_PAUSE_MS).await;
            if let Ok(true) = self.dfs.is_file_closed(path).await {
                return true;
            }
            if self.ctx.is_quiet() {
                break;
            }
        }
        false
    }

    pub(super) async fn concat(&mut self) {
        let Some(target) = self.random_closed_file() else {
            return;
        };
        let mut sources = self.tree().siblings(target);
        sources.retain(|id| {
            let tree = self.tree();
            let file = tree.entry(*id).file.as_ref();
            tree.is_certain(*id) && file.is_some_and(|file| file.closed && file.written > 0)
        });
        self.rng.shuffle(&mut sources);
        sources.truncate(self.rng.range(1, 2) as usize);
        let before = self.file(target, |file| file.written);
        if sources.is_empty() || before > FILE_BYTES_MAX {
            return;
        }
        for source in &sources {
            let source_file = self.file(*source, |file| file.clone());
            self.file(target, |file| file.extend_with(&source_file));
            self.tree_mut().entry_mut(*source).maybe_absent = true;
        }
        self.tree_mut().entry_mut(target).attributes.touch();
        self.file(target, |file| file.begin_resize(before));
        let path = self.tree().path(target);
        let paths: Vec<String> = sources.iter().map(|id| self.tree().path(*id)).collect();
        let work = self.dfs.concat(&path, &paths);
        let description = format!("concat {path} {paths:?}");
        if self.expect_success(description, work).await.is_none() {
            return;
        }
        for source in sources {
            self.tree_mut().entry_mut(source).deleted = true;
        }
        let number = self.fresh_number();
        self.file(target, |file| file.finish_resize(file.written, number));
        self.ctx.handle.count("concats", 1);
        self.read_file(target).await;
    }
}
