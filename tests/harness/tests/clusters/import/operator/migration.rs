//! The operator also rehearses and exports, and any of those commands can be killed.
//!
//! HDFS does not run here. It counts as able to start wherever it has a `VERSION` without a fence,
//! and an export's contents are checked by importing it again.

use super::super::hashes;
use super::super::hosts::{Client, DATANODES, HOST, PREPARE, UNDO};
use super::Operator;
use harness::await_text;
use std::collections::BTreeSet;

impl Operator {
    pub(super) fn rehearse(&mut self) {
        let before = hashes(&self.hosts.cluster, "");
        // The first attempt dies while it starts.
        let host = self.hosts_except(&[])[0];
        self.hosts.rehearse(host);
        std::thread::sleep(std::time::Duration::from_millis(self.random.below(200)));
        self.hosts.stop(host);
        self.clean_rehearsal(host);

        for host in self.hosts_except(&[]) {
            self.hosts.rehearse(host);
        }
        self.hosts
            .run(
                "nn1",
                "import rehearse status --wait 2m --dir rehearsal-nn1",
            )
            .ok();
        let client = Client::new(&self.hosts.cluster.local("rehearsal-nn1/client.toml"));
        let dfs = "hadal --config rehearsal-nn1/client.toml dfs";
        let report = || {
            self.hosts
                .cluster
                .script(&format!("{dfs}admin -safemode get"))
                .stdout
        };
        await_text(&["OFF"], report);
        for (path, original) in &self.hosts.originals {
            client.await_readable(path, &original.bytes, self.limit);
        }
        let paths = self
            .hosts
            .originals
            .iter()
            .filter(|(_, it)| it.bytes.len() > 1);
        let paths = self.shuffled(paths.map(|(path, _)| path.clone()).collect());
        let commands = ["-appendToFile kill.c", "-truncate -w 1", "-rm -skipTrash"];
        for (command, path) in commands.into_iter().zip(paths) {
            self.hosts
                .cluster
                .script(&format!("{dfs} {command} '{path}'"))
                .ok();
        }
        client.write("/rehearsed", b"new", 2);
        assert_eq!(
            hashes(&self.hosts.cluster, "! -path '*/hadal-rehearsal*'"),
            before
        );
        for host in self.hosts_except(&[]) {
            if self.one_in(2) {
                self.hosts.stop(host);
            }
            self.clean_rehearsal(host);
            self.hosts.stop(host);
        }
        assert_eq!(hashes(&self.hosts.cluster, ""), before);
    }

    fn clean_rehearsal(&mut self, host: &str) {
        let command = format!("import rehearse clean --dir rehearsal-{host}");
        self.hosts
            .run_killed(1 + self.random.below(3), host, &command);
        self.hosts.run(host, &command).ok();
    }

    /// Runs a command that is killed at a random one of about `steps` syncs per directory.
    fn interrupt(&mut self, host: &'static str, command: &str, steps: u64) {
        let steps = steps * self.hosts.disks_of(host).len().max(1) as u64;
        self.hosts
            .run_killed(1 + self.random.below(steps), host, command);
        self.check_exclusion(host);
    }

    fn complete(&mut self, host: &'static str, command: &str, steps: u64) {
        self.interrupt(host, command, steps);
        self.hosts.run(host, command).ok();
        self.check_exclusion(host);
    }

    /// Wherever the exported HDFS can start, neither Hadal nor the original HDFS may.
    fn check_exclusion(&mut self, host: &'static str) {
        if !self.hosts.exported_ids(host).is_empty() {
            let rollback = self
                .hosts
                .run_offline(host, "import rollback --offline --yes");
            assert!(rollback.code != 0, "split brain: {host} was rolled back");
            assert!(
                self.hosts.refuses_to_start(host),
                "split brain: {host} runs Hadal"
            );
        }
    }

    /// Crashes the cluster, and exports it without some DataNodes. Returns those.
    fn export(&mut self) -> Vec<&'static str> {
        self.write();
        self.hosts
            .run("nn1", "export check --id nn1 --hadoop 3.5")
            .ok();
        self.hosts.stop_all();
        self.hosts.start("jn1");
        self.complete("nn1", PREPARE, 20);
        self.hosts.stop("jn1");
        let down = self.some_datanodes();
        for host in self.hosts_except(&down) {
            self.export_host(host);
        }
        down
    }

    fn export_host(&mut self, host: &'static str) {
        let stale = self.hosts.exported_ids(host);
        if !stale.is_empty() {
            self.hosts.run(host, HOST).refused(&["another export"]);
            self.complete(host, UNDO, 6);
        }
        self.complete(host, HOST, 30);
        assert!(
            stale.is_disjoint(&self.hosts.exported_ids(host)),
            "two exports could mix"
        );
    }

    /// Returns to Hadal, perhaps in the middle of an export. The DataNodes in `down` miss that.
    fn undo(&mut self, down: &[&str]) {
        for host in self.hosts_except(down) {
            self.complete(host, UNDO, 6);
        }
        self.hosts.run("nn1", HOST).refused(&["out of date"]);
        for host in self.hosts_except(down) {
            self.hosts.start(host);
        }
        for host in self
            .datanodes
            .clone()
            .into_iter()
            .filter(|it| !down.contains(it))
        {
            self.bring_back(host);
        }
    }

    pub(super) fn export_and_undo(&mut self) {
        for host in self.export() {
            self.interrupt(host, HOST, 30);
        }
        self.undo(&[]);
        self.check();
    }

    /// Exports for good, and imports the result.
    pub(super) fn leave(&mut self) {
        if self.one_in(3) {
            self.export();
            let down = self.shuffled(self.datanodes.clone())[0];
            self.undo(&[down]);
        }
        for host in self.export() {
            self.export_host(host);
        }
        let all = DATANODES.into_iter().chain(["nn1"]);
        let ids: BTreeSet<String> = all.flat_map(|it| self.hosts.exported_ids(it)).collect();
        assert_eq!(ids.len(), 1, "{ids:?}");
        let kept = self.some_datanodes();
        for host in self.hosts_except(&kept).into_iter().chain(kept.clone()) {
            if kept.contains(&host) {
                self.hosts.uses_export = true;
                self.hosts.import(host).refused(&["hadal export finalize"]);
                self.hosts.uses_export = false;
            }
            self.complete(
                host,
                "export finalize --yes --accept-risk untested-export",
                6,
            );
            self.hosts.run(host, UNDO).refused(&["finalized"]);
            let left = format!(
                "-path 'hdfs/{host}*' ! -path '*export*' ! -path '*/rolled-back.*' -name 'blk_*'"
            );
            assert_eq!(hashes(&self.hosts.cluster, &left), "");
        }

        self.hosts.uses_export = true;
        self.hosts.take_over(&["jn1", "nn1"]);
        self.hosts.take_over(&self.datanodes);
        self.check_names();
        self.check();
        self.hosts.uses_export = false;
    }
}
