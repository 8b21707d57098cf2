//! Queries NameNode roles and sends signals to a cluster's processes.

use crate::{TestClient, TestCluster, eventually};
use hadal_client_core::Dfs;
use hadal_types::HaState;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Queries the NameNodes' roles over persistent connections.
pub struct Roles<'a> {
    cluster: &'a TestCluster,
    client: &'a TestClient,
    dfs: Dfs,
}

impl<'a> Roles<'a> {
    /// Creates a `Roles` for this cluster's NameNodes.
    #[must_use]
    pub fn new(cluster: &'a TestCluster, client: &'a TestClient) -> Self {
        Self {
            cluster,
            client,
            dfs: client.dfs(),
        }
    }

    /// Returns the state that each NameNode currently reports.
    #[must_use]
    pub fn states(&self) -> Vec<(String, Option<HaState>)> {
        self.client.states(&self.dfs)
    }

    /// Waits until a NameNode that is not listed in `excluded` is active, and returns its ID.
    pub fn active_except(&self, excluded: &[&str]) -> String {
        eventually("a NameNode is active", || {
            let states = self.states();
            let is_new =
                |id: &str, state| state == Some(HaState::Active) && !excluded.contains(&id);
            let found = states.iter().find(|(id, state)| is_new(id, *state));
            found
                .map(|(id, _)| id.clone())
                .ok_or_else(|| format!("{states:?}"))
        })
    }

    /// Waits until one NameNode is active and all the others are standbys that have applied every
    /// committed edit. Returns the active NameNode and the standbys.
    pub fn settled(&self) -> (String, Vec<String>) {
        eventually("one NameNode is active and the rest are standbys", || {
            let states = self.states();
            let ids_in_state = |expected: HaState| -> Vec<String> {
                let found = states.iter().filter(|(_, state)| *state == Some(expected));
                found.map(|(id, _)| id.clone()).collect()
            };
            let (active, standby) = (
                ids_in_state(HaState::Active),
                ids_in_state(HaState::Standby),
            );
            match &active[..] {
                [one] if standby.len() + 1 == states.len() => Ok((one.clone(), standby)),
                _ => Err(format!("{states:?}")),
            }
        })
    }

    /// Performs a graceful failover with `haadmin -failover`, passing `options` before the command.
    /// Retries while the command is rejected because the target NameNode is lagging or is still
    /// waiting for DataNode reports.
    pub fn fail_over(&self, options: &[&str], from: &str, to: &str) {
        eventually("the failover succeeds", || {
            let command = ["haadmin", "-failover", from, to];
            let output = self.cluster.run(&[options, &command].concat());
            // A command that timed out may still have taken effect.
            let is_active = || self.states().contains(&(to.into(), Some(HaState::Active)));
            let is_done = output.stdout.contains("successful") || is_active();
            is_done.then_some(()).ok_or(output.stderr)
        });
    }

    /// Waits until all of these NameNodes have the same tree at the same txid. There must be no
    /// concurrent writes.
    pub fn await_equal_digests(&self, ids: &[&str]) {
        eventually("the digests match", || {
            let digest = |id: &&str| self.cluster.debug(&["namespace-digest", "--id", id]);
            let digests: Result<Vec<_>, _> = ids.iter().map(digest).collect();
            let digests = digests?;
            let equal = digests.windows(2).all(|pair| pair[0] == pair[1]);
            equal.then_some(()).ok_or_else(|| format!("{digests:?}"))
        });
    }
}

impl TestCluster {
    /// Sends a signal to a node's process.
    ///
    /// # Panics
    ///
    /// Panics if the node is not running.
    pub fn signal(&self, id: &str, signal: Signal) {
        kill(self.pid(id), signal).unwrap_or_else(|error| panic!("{id}: {error}"));
    }

    /// Returns the process ID of a node that has been started.
    #[must_use]
    pub fn pid(&self, id: &str) -> Pid {
        let path = self.root().join("run").join(format!("{id}.pid"));
        let text = std::fs::read_to_string(path).expect("cannot read the pid file");
        Pid::from_raw(
            text.trim()
                .parse()
                .expect("the pid file contains a process ID"),
        )
    }

    /// Returns everything that a node has logged so far.
    #[must_use]
    pub fn log(&self, id: &str) -> String {
        let path = self.root().join("logs").join(format!("{id}.log"));
        std::fs::read_to_string(path).unwrap_or_default()
    }

    /// Waits until a node has logged `text`, and returns the last line that contains it. Logs are
    /// written by a separate thread, so an event can be visible before its line is.
    pub fn await_log(&self, id: &str, text: &str) -> String {
        eventually(&format!("{id} logs {text:?}"), || {
            let log = self.log(id);
            let line = log.lines().rfind(|line| line.contains(text));
            let line = line.map(str::to_owned);
            line.ok_or(log)
        })
    }
}
