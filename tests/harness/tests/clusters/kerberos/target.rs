//! The cluster under attack.

use super::connection::Outcome;
use super::rpc::Rpc;
use super::tickets;
use harness::{Roles, TestClient, TestCluster, Turn, eventually, take_turn};
use rustix::process::{Resource, getrlimit, setrlimit};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, Once};

/// Two files that every user may read and write. Each contains its own path.
pub(super) const FILE: &str = "/file";
pub(super) const OTHER_FILE: &str = "/other";
/// The directory that attackers try to create. Every user may, so only the login stands in the way.
pub(super) const LOOT: &str = "/loot";
pub(super) const DATANODE: &str = "dn1";

pub(super) struct Target {
    pub(super) cluster: TestCluster,
    /// The ID of the active NameNode.
    pub(super) active: String,
    /// The credential cache of an ordinary user.
    pub(super) alice: PathBuf,
    /// The credentials that the test has seen, none of which may be logged.
    pub(super) secrets: Mutex<Vec<Vec<u8>>>,
    _turn: Turn,
}

impl Target {
    pub(super) fn start(namenodes: u16, variables: &[(&str, &str)]) -> Self {
        static PREPARE: Once = Once::new();
        PREPARE.call_once(|| {
            // The host's Kerberos settings must not affect the tests.
            hadal_auth::kerberos::use_config(Path::new("/dev/null"));
            // A flood takes thousands of sockets.
            let mut limit = getrlimit(Resource::Nofile);
            limit.current = limit.maximum;
            setrlimit(Resource::Nofile, limit).unwrap();
        });
        let turn = take_turn();
        let cluster = TestCluster::start_with_kerberos(namenodes, variables);
        for path in [FILE, OTHER_FILE] {
            cluster.write_local("content", path);
            cluster.dfs(&["-put", "content", path]).ok();
        }
        cluster.dfs(&["-chmod", "-R", "777", "/"]).ok();
        let mut target = Self {
            active: String::new(),
            alice: tickets::valid(&cluster, "alice"),
            secrets: Mutex::default(),
            cluster,
            _turn: turn,
        };
        target.find_active();
        target
    }

    /// Waits until a NameNode is active and out of safe mode.
    pub(super) fn find_active(&mut self) {
        let client = TestClient::new(&self.cluster);
        self.active = Roles::new(&self.cluster, &client).active_except(&[]);
        eventually("the NameNode accepts changes", || {
            self.alice()?.mkdirs("/ready")
        });
    }

    /// Returns a node's main port and its HTTPS port.
    pub(super) fn ports(&self, id: &str) -> (u16, u16) {
        let file = self.cluster.config_file(id);
        let config = hadal_config::load(Some(&file), [], &[]).unwrap().config;
        let mut members = config
            .cluster
            .namenodes
            .iter()
            .chain(&config.cluster.journalnodes);
        match members.find(|member| member.id == id) {
            Some(member) => (member.address.port(), member.http.as_ref().unwrap().port()),
            None => (config.datanode.address.port(), config.datanode.http.port()),
        }
    }

    /// Returns the active NameNode's RPC port.
    pub(super) fn port(&self) -> u16 {
        self.ports(&self.active).0
    }

    pub(super) fn alice(&self) -> Outcome<Rpc> {
        Rpc::with_ticket(self.port(), &self.alice, None)
    }

    pub(super) fn keep_secret(&self, secret: &[u8]) {
        self.secrets.lock().unwrap().push(secret.to_vec());
    }

    /// Runs `attack` against the active NameNode while an honest user logs in. Checks that the user
    /// is served, the attack is refused, the audit log gives `cause`, and the namespace is
    /// unchanged. Returns what the attacker was told.
    #[track_caller]
    pub(super) fn attack<T>(&self, cause: &str, attack: impl FnOnce() -> Outcome<T>) -> String {
        self.attack_node(&self.active, cause, attack)
    }

    /// Like [`Self::attack`], for any node. Only NameNodes have an audit log, so other nodes must
    /// give `cause` in their ordinary log.
    #[track_caller]
    pub(super) fn attack_node<T>(
        &self,
        id: &str,
        cause: &str,
        attack: impl FnOnce() -> Outcome<T>,
    ) -> String {
        let (log, marker) = if id == self.active {
            (format!("{id}-audit"), "allowed=false")
        } else {
            (id.to_owned(), "refused a login from")
        };
        let digest = || self.cluster.debug(&["namespace-digest"]).unwrap()["digest"].clone();
        let (before, logged) = (digest(), self.cluster.log(&log).len());
        let outcome = std::thread::scope(|scope| {
            scope.spawn(|| self.alice().unwrap().owner(FILE).unwrap());
            attack()
        });
        let Err(refusal) = outcome else {
            panic!("{id} should have refused the attack with `{cause}'");
        };
        let description = format!("{log}.log explains `{refusal}' with `{cause}'");
        eventually(&description, || {
            let text = self.cluster.log(&log).split_off(logged);
            let is_logged = text
                .lines()
                .any(|line| line.contains(marker) && line.contains(cause));
            is_logged.then_some(()).ok_or(text)
        });
        assert_eq!(
            digest(),
            before,
            "the namespace changed despite `{refusal}'"
        );
        refusal
    }
}
