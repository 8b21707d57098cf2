//! Tests two NameNodes that store their edits in a shared directory. Roles only change through
//! `haadmin`, which activates a NameNode only after the other one has stepped down or been fenced.

use crate::sick_nodes::check_failover_needs_a_ready_standby;
use harness::{Output, Ports, eventually, find_files, run, take_turn, without_settings};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

const USER: &str = "tester";

/// NameNodes `nn1` and `nn2` and their shared directory. The tests only create directories, so no
/// DataNode is needed.
struct Cluster {
    dir: TempDir,
    ports: Ports,
    running: Vec<(&'static str, Child)>,
}

impl Cluster {
    fn new() -> Self {
        let cluster = Self {
            dir: tempfile::tempdir().expect("create a temporary directory"),
            ports: Ports::take(),
            running: Vec::new(),
        };
        let tls = cluster.path("tls");
        std::fs::create_dir_all(&tls).expect("create the TLS directory");
        let tls = tls.to_str().expect("the path is valid UTF-8");
        cluster.run(&["tls", "init-ca", tls]).ok();
        for (role, name) in [("namenode", "nn1"), ("namenode", "nn2"), ("admin", USER)] {
            cluster
                .run(&["tls", "issue", "--role", role, "--name", name, tls])
                .ok();
        }
        for id in ["nn1", "nn2", "client"] {
            std::fs::write(cluster.conf(id), cluster.configuration(id))
                .expect("write the configuration");
        }
        cluster
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn conf(&self, id: &str) -> PathBuf {
        self.path(&format!("{id}.toml"))
    }

    fn configuration(&self, id: &str) -> String {
        let root = self.dir.path().display();
        let base = self.ports.base();
        format!(
            r#"[cluster]
superuser = "{USER}"
shared_edits_dir = "{root}/filer/edits"
connection_timeout = "2s"
[[cluster.namenodes]]
id = "nn1"
address = "127.0.0.1:{base}"
[[cluster.namenodes]]
id = "nn2"
address = "127.0.0.1:{}"
[namenode]
dir = "{root}/{id}"
safe_mode_extension = "0"
[ha]
automatic = false
[fence]
command = "touch {root}/fenced"
[tls]
dir = "{root}/tls"
name = "{USER}"
"#,
            base + 1
        )
    }

    fn command(&self, conf: &str) -> Command {
        let mut command = without_settings();
        command
            .current_dir(self.dir.path())
            .env("HADAL_CONFIG", self.conf(conf));
        command
    }

    fn run(&self, args: &[&str]) -> Output {
        run(self.command("client").args(args))
    }

    fn hadal(&self, line: &str) -> Output {
        run(self.command("client").args(line.split(' ')))
    }

    fn namenode(&self, id: &str, options: &str) -> Output {
        let line = format!("namenode --id {id} {options}");
        run(self.command(id).args(line.split(' ')))
    }

    fn start(&mut self, id: &'static str) {
        // A killed process may briefly keep its port and directory locked.
        if let Some((_, before)) = self.running.iter_mut().rfind(|(name, _)| *name == id) {
            before.wait().expect("the previous process exits");
        }
        let log = std::fs::File::options()
            .append(true)
            .create(true)
            .open(self.path(&format!("{id}.log")))
            .expect("the log file opens");
        let child = self
            .command(id)
            .args(["namenode", "--id", id])
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("the file handle can be cloned"))
            .stderr(log)
            .spawn()
            .expect("the NameNode starts");
        self.running.push((id, child));
    }

    fn pid(&self, id: &str) -> u32 {
        let latest = self.running.iter().rfind(|(name, _)| *name == id);
        latest.expect("the NameNode was started").1.id()
    }

    fn signal(&self, id: &str, signal: nix::sys::signal::Signal) {
        let pid = i32::try_from(self.pid(id)).expect("the process ID fits in an i32");
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), signal)
            .expect("the NameNode is running");
    }

    fn await_state(&self, id: &str, state: &str) {
        eventually(&format!("{id} is {state}"), || {
            let output = self.run(&["haadmin", "-getServiceState", id]);
            let is_done = output.stdout.trim() == state;
            is_done.then_some(()).ok_or(output.stdout + &output.stderr)
        });
    }

    /// Waits until both NameNodes have the same tree, without rolling the edit log.
    fn await_equal(&self) {
        let digest = |id: &str| self.run(&["debug", "namespace-digest", "--id", id]).stdout;
        eventually("the standby has caught up", || {
            let (one, two) = (digest("nn1"), digest("nn2"));
            let is_done = one == two && !one.is_empty();
            is_done.then_some(()).ok_or(one + &two)
        });
    }

    fn fenced(&self) -> bool {
        self.path("fenced").exists()
    }

    fn failover(&self, fencer: &str, from: &str, to: &str) -> Output {
        let fencer = format!("fence.command={fencer}");
        self.run(&["-D", &fencer, "haadmin", "-failover", from, to])
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for (id, child) in &mut self.running {
            let _ = child.kill();
            let _ = child.wait();
            if std::thread::panicking() {
                let log = std::fs::read_to_string(self.dir.path().join(format!("{id}.log")));
                println!("---- {id}\n{}", log.unwrap_or_default());
            }
        }
    }
}

/// When two NameNodes share a directory, only one may write to it, and failing over from a hung
/// NameNode requires successful fencing.
#[test]
fn two_namenodes_share_a_directory_and_never_both_write() {
    let _turn = take_turn();
    let mut cluster = Cluster::new();
    // If the fencing command is missing or automatic failover is enabled, the NameNode refuses to
    // start and creates nothing.
    let no_fencing = cluster.namenode("nn1", "-D fence.command= -format");
    no_fencing.refused(&["fence.command"]);
    let automatic = cluster.namenode("nn1", "-D ha.automatic=true -format");
    automatic.refused(&["ha.automatic"]);
    assert!(!cluster.path("filer").exists());

    cluster.namenode("nn1", "-format -nonInteractive").ok();
    cluster.start("nn1");
    cluster.await_state("nn1", "standby");
    cluster
        .namenode("nn2", "-bootstrapStandby -nonInteractive")
        .ok();
    cluster.start("nn2");
    cluster.await_state("nn2", "standby");

    cluster.hadal("haadmin -transitionToActive nn1").ok();
    cluster.await_state("nn1", "active");
    cluster.hadal("dfs -mkdir -p /one/a /one/b /one/c").ok();
    cluster.await_equal();
    let edits = cluster.path("filer/edits/edits");
    assert!(!find_files(&edits, "edits_inprogress").is_empty());

    check_failover_needs_a_ready_standby(|args| cluster.run(args), "nn1", "nn2");

    // A NameNode that steps down gracefully is not fenced.
    cluster.hadal("haadmin -failover nn1 nn2").ok();
    cluster.await_state("nn2", "active");
    cluster.await_state("nn1", "standby");
    assert!(
        !cluster.fenced(),
        "nn1 was fenced even though it stepped down"
    );
    cluster.hadal("dfs -mkdir /two").ok();
    cluster.await_equal();

    // The active NameNode is hung and could resume writing at any moment, so it must not be
    // replaced without fencing.
    cluster.signal("nn2", nix::sys::signal::Signal::SIGSTOP);
    let rejected = cluster.failover("exit 1", "nn2", "nn1");
    rejected.refused(&["could not be fenced"]);
    cluster.await_state("nn1", "standby");
    let rejected = cluster.hadal("haadmin -transitionToActive nn1");
    rejected.refused(&["-failover nn2 nn1"]);
    cluster.await_state("nn1", "standby");
    // This fencing command succeeds without doing anything, so the hung NameNode still holds the
    // directory lock.
    let rejected = cluster.failover("true", "nn2", "nn1");
    rejected.refused(&["locked by another NameNode"]);
    cluster.await_state("nn1", "standby");

    let kill = format!(
        "kill -9 {} && touch {}",
        cluster.pid("nn2"),
        cluster.path("fenced").display()
    );
    cluster.failover(&kill, "nn2", "nn1").ok();
    assert!(cluster.fenced());
    cluster.await_state("nn1", "active");
    let listed = cluster.hadal("dfs -ls -C /").ok().stdout;
    assert_eq!(listed, "/one\n/two\n");
    cluster.hadal("dfs -mkdir /three").ok();

    // Both NameNodes come back as standbys, because a restart never activates a NameNode.
    cluster.start("nn2");
    cluster.await_state("nn2", "standby");
    cluster.await_equal();
    cluster.signal("nn1", nix::sys::signal::Signal::SIGKILL);
    cluster.start("nn1");
    cluster.await_state("nn1", "standby");
    cluster.hadal("haadmin -transitionToActive nn1").ok();
    cluster.hadal("dfs -test -d /three").ok();
    cluster.await_equal();
    check_move_to_another_directory(&mut cluster);
}

/// Checks that `-initializeSharedEdits` continues the journal in a new directory, starting after
/// the latest image.
fn check_move_to_another_directory(cluster: &mut Cluster) {
    cluster.hadal("dfsadmin -safemode enter").ok();
    cluster.hadal("dfsadmin -saveNamespace").ok();
    let rejected = cluster.namenode("nn1", "-initializeSharedEdits");
    rejected.refused(&["in use"]);
    for (_, mut child) in cluster.running.drain(..) {
        child.kill().expect("the NameNode is running");
        child.wait().expect("the NameNode exits");
    }
    let rejected = cluster.namenode("nn1", "-initializeSharedEdits");
    rejected.refused(&["holds edits"]);
    for id in ["nn1", "nn2", "client"] {
        let moved = cluster
            .configuration(id)
            .replace("filer/edits", "filer/new");
        std::fs::write(cluster.conf(id), moved).expect("write the configuration");
    }
    // The new directory is empty, and is not accepted as a journal until `-initializeSharedEdits`
    // has run.
    cluster.start("nn1");
    cluster.await_state("nn1", "standby");
    let rejected = cluster.hadal("haadmin -transitionToActive --forceactive nn1");
    rejected.refused(&["not formatted"]);
    cluster.signal("nn1", nix::sys::signal::Signal::SIGKILL);
    let (_, mut child) = cluster.running.pop().expect("nn1 was started");
    child.wait().expect("the NameNode exits");
    cluster.namenode("nn1", "-initializeSharedEdits").ok();
    cluster.start("nn1");
    cluster.await_state("nn1", "standby");
    cluster
        .hadal("haadmin -transitionToActive --forceactive nn1")
        .ok();
    cluster.hadal("dfs -mkdir /four").ok();
    cluster
        .namenode("nn2", "-bootstrapStandby -force -nonInteractive")
        .ok();
    cluster.start("nn2");
    cluster.await_equal();
    let listed = cluster.hadal("dfs -ls -C /").ok().stdout;
    assert_eq!(listed, "/four\n/one\n/three\n/two\n");
}
