//! Command-line tests that need no cluster, covering usage errors and commands that run locally.

use assert_cmd::Command;
use std::path::Path;

/// Runs `hadal` in an empty directory with no configuration.
struct Shell {
    dir: tempfile::TempDir,
}

/// A command's exit code and output.
struct CommandOutput {
    code: i32,
    out: String,
    err: String,
}

impl CommandOutput {
    #[track_caller]
    fn fails(&self, code: i32, parts: &[&str]) {
        assert_eq!(self.code, code, "{}", self.err);
        assert_contains(&self.err, parts);
    }
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} not found in: {text}");
    }
}

impl Shell {
    fn new() -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
        }
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().unwrap().to_owned()
    }

    /// Splits `line` into arguments at each space, so a trailing space is an empty argument.
    fn run(&self, line: &str) -> CommandOutput {
        self.run_as(assert_cmd::cargo::cargo_bin!("hadal"), line)
    }

    fn run_as(&self, program: &Path, line: &str) -> CommandOutput {
        let output = Command::new(program)
            .args(line.split(' ').filter(|_| !line.is_empty()))
            .current_dir(self.dir.path())
            .env_clear()
            .env("HOME", self.dir.path())
            .env("PATH", format!("{}:/bin:/usr/bin", self.path("bin")))
            .output()
            .unwrap();
        CommandOutput {
            code: output
                .status
                .code()
                .expect("the process was not killed by a signal"),
            out: String::from_utf8(output.stdout).unwrap(),
            err: String::from_utf8(output.stderr).unwrap(),
        }
    }

    /// Runs `hadal dfs` with the local disk as the default file system.
    fn local(&self, line: &str) -> CommandOutput {
        self.run(&format!("dfs -fs file:/// {line}"))
    }

    /// Writes `hadal-dev/client.toml`, which the command picks up automatically.
    fn configure(&self, text: &str) {
        std::fs::create_dir_all(self.dir.path().join("hadal-dev")).unwrap();
        std::fs::write(self.dir.path().join("hadal-dev/client.toml"), text).unwrap();
    }
}

#[test]
fn suggested_commands_quote_local_paths() {
    let shell = Shell::new();
    for line in [
        "dev --dir a;b status",
        "tls issue --role client --name ann a;b",
    ] {
        assert_contains(&shell.run(line).err, &["a;b'`"]);
    }
}

#[test]
fn distcp_gets_a_checksum_that_every_hdfs_can_compare() {
    let shell = Shell::new();
    shell.configure(r#"cluster.namenodes = [{ id = "nn1", address = "127.0.0.1:1" }]"#);
    let result = shell.run("client-config --hadoop --dir conf");
    assert_eq!(result.code, 0, "{}", result.err);
    let site = std::fs::read_to_string(shell.path("conf/distcp-site.xml")).unwrap();
    assert_contains(&site, &["<value>MD5MD5CRC</value>"]);
}

#[test]
fn usage_errors_exit_with_255_and_match_fsshell() {
    let shell = Shell::new();
    for (args, first) in [
        ("dfs -bogus", "-bogus: Unknown command"),
        ("dfs bogus /", "bogus: Unknown command"),
        ("fs -ls -z", "-ls: Illegal option -z"),
        (
            "dfs -mkdir",
            "-mkdir: Not enough arguments: expected 1 but got 0",
        ),
        (
            "dfs -cp /a",
            "-cp: Not enough arguments: expected 2 but got 1",
        ),
        (
            "dfs -test -e /a /b",
            "-test: Too many arguments: expected 1 but got 2",
        ),
        (
            "dfs -chmod u+q /a",
            "-chmod: chmod : mode 'u+q' does not match the expected pattern.",
        ),
        ("dfs -truncate -1 /a", "-truncate: Illegal option -1"),
        (
            "dfs -truncate -w 1k /a",
            "truncate: Illegal length, a non-negative integer expected",
        ),
        (
            "dfs -setrep three /a",
            "setrep: Illegal replication, a positive integer expected",
        ),
        (
            "dfs -chown : /a",
            "-chown: ':' does not specify owner or group.",
        ),
        ("dfs -copyToLocal -z /a", "-copyToLocal: Illegal option -z"),
        (
            "dfs -mkdir ",
            "-mkdir: Can not create a Path from an empty string",
        ),
        (
            "dfs -ls file://host/a",
            "-ls: Wrong FS: file://host/a, expected: file:///",
        ),
        ("dfs mkdir /a", "mkdir: Unknown command"),
        ("dfs", "Usage: hadal dfs [generic options]"),
        ("dfsadmin -bogus", "bogus: Unknown command"),
        ("haadmin -bogus", "bogus: Unknown command"),
        ("namenode -bogus", "namenode: Illegal option --bogus"),
    ] {
        let result = shell.run(args);
        assert_eq!(result.code, 255, "{args:?}");
        assert_eq!(result.err.lines().next(), Some(first), "{args:?}");
        assert_eq!(result.out, "", "{args:?}");
    }
    for args in [
        "bogus",
        "fsck",
        "dfsadmin -safemode maybe",
        "dfsadmin -metasave",
        "dfsadmin -getDatanodeInfo",
        "dfs -moveToLocal /a",
        "haadmin -ns",
        "haadmin -ns lake",
        "haadmin -getServiceState",
        "debug jn-stats",
        "tls issue --role king --name a dir",
        "",
    ] {
        let result = shell.run(args);
        assert_eq!(result.code, 255, "{args:?}: {}", result.err);
        assert_eq!(result.out, "", "{args:?}");
    }
    let usage = shell.run("dfs -mkdir");
    assert!(
        usage
            .err
            .ends_with("Usage: hadal dfs [generic options] -mkdir [-p] <path> ...\n")
    );
}

/// Guarantee: Kerberos encrypts RPC, block transfers and HTTP, unless the operator says otherwise.
#[test]
fn kerberos_alone_encrypts_everything() {
    let shell = Shell::new();
    let settings = "cluster.namenodes = [{ id = 'nn1', address = 'localhost:8020' }]
        security = { kerberos = true, namenode_principal = 'nn/_HOST@LAKE' }";
    std::fs::write(shell.path("hadal.toml"), settings).unwrap();
    let run = |line: &str| shell.run(&format!("--config hadal.toml {line}"));
    assert_contains(
        &run("client-config --hadoop").out,
        &[
            "hadoop.rpc.protection</name><value>privacy<",
            "dfs.data.transfer.protection</name><value>privacy<",
            "AES/CTR/NoPadding",
            "HTTPS_ONLY",
        ],
    );
    // A host whose users have only tickets needs no copy of the CA's certificate.
    run("-D tls.dir=none client-config --hadoop --dir conf").fails(0, &["--https-ca"]);
    let chosen = "-D security.https=false -D security.rpc_protection=['integrity']";
    let site = run(&format!("{chosen} client-config --hadoop")).out;
    assert_contains(&site, &["<value>integrity<", "<value>privacy<"]);
    assert!(!site.contains("HTTPS_ONLY"), "{site}");
    run("-D datanode.address=0.0.0.0:1004 getconf").fails(1, &["security.encrypt_data_transfer"]);
}

#[test]
fn commands_work_on_local_files_without_a_cluster() {
    let shell = Shell::new();
    std::fs::write(shell.path("one"), "one\n").unwrap();
    std::fs::write(shell.path("two"), "two\n").unwrap();
    for (line, out) in [
        ("-mkdir -p d/e", ""),
        ("-put one two d", ""),
        ("-touchz d/e/empty", ""),
        ("-ls -C -R ./d/", "d/e\nd/e/empty\nd/one\nd/two\n"),
        ("-ls -C d/two d/e d/one", "d/two\nd/e/empty\nd/one\n"),
        ("-cat d/{one,t?o}", "one\ntwo\n"),
        ("-find d -name t* -name *o", "d/two\n"),
        ("-du -s d", "8  8  d\n"),
        (
            "-count d",
            "           2            3                  8 d\n",
        ),
        ("-checksum one", "one\tNONE\n"),
        ("-test -z d/e/empty", ""),
        ("-test -w one", ""),
        ("-chmod 660 one", ""),
        ("-chmod -w one", ""),
        ("-touch -t 20200102:030405 one d", ""),
        ("-cp -p one kept", ""),
        (
            "-stat %a,%b,%F,%y kept",
            "440,4,regular file,2020-01-02 03:04:05\n",
        ),
        ("-cp d copy", ""),
        ("-mv copy moved", ""),
        ("-appendToFile one two new/log", ""),
        ("-truncate 6 new/log", "Truncated new/log to length: 6\n"),
        ("-tail new/log", "one\ntw"),
        ("-getmerge -nl moved made/merged", ""),
        ("-head made/merged", "one\n\ntwo\n\n"),
        ("-moveFromLocal moved new", ""),
        ("-ls -C -d m* new/*", "made\nnew/log\nnew/moved\n"),
        ("-rm -r new/", "Deleted new\n"),
        ("-rm -f new new*", ""),
    ] {
        let result = shell.local(line);
        assert_eq!(
            (result.code, &*result.out, &*result.err),
            (0, out, ""),
            "{line}"
        );
    }
    let cwd = shell.dir.path().canonicalize().unwrap();
    let cwd = cwd.to_str().unwrap();
    let listed = shell.run(&format!("dfs -ls -C file:{cwd}/d/o*"));
    assert_eq!(listed.out, format!("file://{cwd}/d/one\n"));
    assert!(shell.local("-df").out.contains("\nfile:///  "));

    std::fs::hard_link(shell.path("two"), shell.path("same")).unwrap();
    for (line, error) in [
        ("-cat none", "cat: `none': No such file or directory"),
        ("-tail o*", "tail: `o*': No such file or directory"),
        ("-rm d -r", "rm: `-r': No such file or directory"),
        ("-rmdir d", "rmdir: `d': Directory is not empty"),
        ("-mv one two", "mv: `two': File exists"),
        ("-mv d/one .", "mv: `one': File exists"),
        (
            "-mv d d/e",
            "mv: `d' to `d/e/d': is a subdirectory of itself",
        ),
        ("-cp d .", "cp: `d' to `file:HERE/d': are identical"),
        ("-cp -f two same", "cp: `two' to `same': are identical"),
        (
            "-appendToFile two same",
            "appendToFile: `two' to `same': are identical",
        ),
        (
            "-cp none no/x",
            "cp: `no/x': No such file or directory: `file:HERE/no/x'",
        ),
        (
            "-touchz no/x",
            "touchz: `no/x': No such file or directory: `file:HERE/no/x'",
        ),
        (
            "-copyFromLocal a b one",
            "copyFromLocal: `one': Is not a directory",
        ),
        (
            "-copyToLocal none x",
            "copyToLocal: `none': No such file or directory",
        ),
        (
            "-setrep 2 one",
            "setrep: Could not set replication for: one",
        ),
        (
            "-chown no-such-user one",
            "chown: changing ownership of 'one': `one': invalid user: 'no-such-user'",
        ),
    ] {
        let result = shell.local(line);
        assert_eq!(result.code, 1, "{line}: {}", result.err);
        assert_eq!(
            result.err.lines().last(),
            Some(&*error.replace("HERE", cwd)),
            "{line}"
        );
    }
    assert_eq!(shell.local("-cat one two").out, "one\ntwo\n");
}

#[test]
fn recursive_commands_stay_inside_a_local_tree() {
    use std::os::unix::fs::symlink;
    let shell = Shell::new();
    for line in [
        "-mkdir tree outside",
        "-touchz outside/f",
        "-chmod 600 outside/f",
    ] {
        assert_eq!(shell.local(line).code, 0, "{line}");
    }
    for (target, link) in [
        ("../outside", "dir"),
        ("../outside/f", "file"),
        (".", "loop"),
    ] {
        symlink(target, shell.path(&format!("tree/{link}"))).unwrap();
    }
    let entries = "tree/dir\ntree/file\ntree/loop\n";
    assert_eq!(shell.local("-ls -C -R tree").out, entries);
    assert_eq!(shell.local("-find tree").out, format!("tree\n{entries}"));
    assert_eq!(shell.local("-chmod -R 777 tree").code, 0);
    // A copy follows symbolic links unless they form a cycle.
    let copied = shell.local("-cp tree copy");
    assert_eq!(
        copied.err,
        "cp: `tree/loop': symbolic link points to one of its parent directories\n"
    );
    assert_eq!(
        shell.local("-ls -C -R copy").out,
        "copy/dir\ncopy/dir/f\ncopy/file\n"
    );
    assert_eq!(shell.local("-rm -r tree/dir tree").code, 0);
    assert_eq!(shell.local("-stat %a outside/f").out, "600\n");
}

#[test]
fn local_files_are_removed_only_if_their_copy_lasts() {
    let shell = Shell::new();
    let read = |name: &str| std::fs::read_to_string(shell.path(name)).unwrap();
    assert_eq!(shell.local("-mkdir a b out tree").code, 0);
    std::fs::write(shell.path("a/f"), "a").unwrap();
    std::fs::write(shell.path("b/f"), "b").unwrap();

    let discarded = shell.local("-moveToLocal -f a/f /dev/null");
    discarded.fails(1, &["not a regular file"]);
    let collided = shell.local("-moveToLocal -f a/f b/f out");
    collided.fails(1, &["another source"]);
    assert_eq!([read("out/f"), read("b/f")], ["a", "b"]);

    // A move removes a link, but not what it leads to.
    std::os::unix::fs::symlink("../b", shell.path("tree/link")).unwrap();
    assert_eq!(shell.local("-moveToLocal tree out").code, 0);
    assert_eq!([read("out/tree/link/f"), read("b/f")], ["b", "b"]);
    assert_eq!(shell.local("-test -e tree").code, 1);

    // A file with several names is written in place, so it cannot also be a source.
    std::fs::hard_link(shell.path("b/f"), shell.path("same")).unwrap();
    let merged = shell.local("-getmerge out/f b/f same");
    merged.fails(1, &["are identical"]);
    assert_eq!(read("b/f"), "b");
}

#[test]
fn unsupported_features_are_reported_by_name() {
    let shell = Shell::new();
    for (args, name) in [
        ("dfs -ls -e file:///", "Erasure Coding"),
        ("dfsadmin -help upgrade", "dfsadmin -upgrade"),
        ("dfsadmin -upgrade query", "dfsadmin -upgrade"),
        ("dfsadmin -refresh h:1 key", "dfsadmin -refresh"),
        (
            "dfsadmin -triggerBlockReport -namenode h:1 dn1",
            "dfsadmin -triggerBlockReport -namenode",
        ),
        ("debug verifyEC -file /f", "debug verifyEC"),
        ("namenode -rollback", "namenode -rollback"),
        ("balancer -asService", "balancer -asService"),
        ("oiv -i f -p Web", "oiv -p Web"),
        (
            "crypto -reencryptZone -start -path /z",
            "crypto -reencryptZone",
        ),
        ("cacheadmin", "cacheadmin is not supported"),
    ] {
        let result = shell.run(args);
        result.fails(1, &["UnsupportedOperation", name]);
    }
}

/// `computeMeta` and `verifyMeta` need no cluster and use the same exit codes as HDFS.
#[test]
fn replica_files_can_be_inspected_without_a_cluster() {
    let shell = Shell::new();
    std::fs::write(shell.path("text"), "no replica").unwrap();
    for (args, code, expected) in [
        ("debug verifyMeta", 1, "You must specify a file"),
        ("debug verifyMeta -meta text", 1, "the header is corrupt"),
        ("debug verifyMeta -block absent", 1, "cannot verify absent"),
        ("debug computeMeta", 2, "with -block"),
        (
            "debug computeMeta -block absent",
            3,
            "Block file <absent> does not exist",
        ),
        ("debug computeMeta -block text", 4, "with -out"),
        (
            "debug computeMeta -block text -out text",
            5,
            "already exists",
        ),
    ] {
        let result = shell.run(args);
        assert_eq!(result.code, code, "{args:?}: {}", result.err);
        let all = result.out + &result.err;
        assert!(all.contains(expected), "{args:?}: {all}");
    }
}

#[test]
fn help_goes_to_standard_output() {
    let shell = Shell::new();
    for (args, part) in [
        ("--help", "hadal dfs -ls /"),
        ("dfs -help", "-ls [-C] [-d]"),
        (
            "dfs -help mkdir",
            "-mkdir [-p] <path> ... :\n  Create directories",
        ),
        (
            "dfs -usage -mkdir",
            "Usage: hadal dfs [generic options] -mkdir [-p] <path> ...",
        ),
        ("dfsadmin -help", "safemode"),
        ("dfsadmin -help metasave", "-metasave <filename>:"),
        ("dfsadmin -help listOpenFiles", "--blockingDecommission"),
        ("dfs -usage copyFromLocal", "-copyFromLocal [-f]"),
        ("completions bash", " -mkdir "),
        ("version", "Hadal "),
        ("man", ".TH hadal 1"),
    ] {
        let result = shell.run(args);
        assert_eq!(result.code, 0, "{args:?}: {}", result.err);
        assert!(result.out.contains(part), "{args:?}: {}", result.out);
        assert_eq!(result.err, "", "{args:?}");
    }
    assert_eq!(shell.run("dfs -help bogus").code, 255);
}

/// As with Hadoop's HAAdmin, `-help COMMAND` succeeds, while `-help` alone is a usage error. An
/// unknown node ID is also a usage error, but that case needs a cluster and is tested in
/// `tests/harness/tests/clusters/journal.rs`.
#[test]
fn haadmin_help_requires_a_command() {
    let shell = Shell::new();
    let result = shell.run("haadmin -help");
    assert_eq!((result.code, &*result.out), (255, ""));
    assert_contains(&result.err, &["failover"]);
    let result = shell.run("haadmin -help failover");
    assert_eq!((result.code, &*result.err), (0, ""));
    assert_contains(&result.out, &["--forcefence"]);
    let result = shell.run("haadmin -help transitionToActive");
    assert_eq!(result.code, 0, "{}", result.err);
    // `-failover` takes exactly two arguments.
    for args in [
        "haadmin -failover nn1",
        "haadmin -failover nn1 nn2 nn3",
        "haadmin -failover -bogus nn1 nn2",
    ] {
        assert_eq!(shell.run(args).code, 255, "{args:?}");
    }
}

#[test]
fn binary_can_be_invoked_as_hdfs() {
    let shell = Shell::new();
    let link = shell.dir.path().join("hdfs");
    std::os::unix::fs::symlink(assert_cmd::cargo::cargo_bin!("hadal"), &link).unwrap();
    let result = shell.run_as(&link, "dfs -usage ls");
    assert_eq!(result.code, 0);
    assert!(result.out.contains("-ls [-C]"));
}

#[test]
fn manual_pages_are_written_for_every_command() {
    let shell = Shell::new();
    std::fs::create_dir(shell.path("man")).unwrap();
    assert_eq!(shell.run("man --dir man").code, 0);
    for page in ["hadal.1", "hadal-dfs-put.1", "hadal-dfsadmin.1"] {
        assert!(Path::new(&shell.path("man")).join(page).exists(), "{page}");
    }
}

#[test]
fn missing_configuration_error_lists_search_paths() {
    let shell = Shell::new();
    for line in ["dfs -ls /", "status", "ok-to-stop dn1"] {
        let result = shell.run(line);
        result.fails(1, &["no NameNode is configured", "hadal-dev/client.toml"]);
    }
}

#[test]
fn id_after_wait_is_explained() {
    let shell = Shell::new();
    for line in ["ok-to-stop --wait dn1", "nodes decommission --wait dn1"] {
        shell.run(line).fails(255, &["dn1", "put it before --wait"]);
    }
}

#[test]
fn missing_certificate_error_names_the_file() {
    let shell = Shell::new();
    shell.configure(
        "[cluster]\nnamenodes = [{ id = \"nn1\", address = \"127.0.0.1:9\" }]\n[tls]\ndir = \"keys\"\nname = \"me\"\n",
    );
    let result = shell.run("dfs -ls /");
    result.fails(1, &["tls.name = me", "keys/"]);
}

#[test]
fn unknown_key_error_suggests_closest_match() {
    let shell = Shell::new();
    shell.configure("[client]\nreplicaton = 2\n");
    let result = shell.run("getconf -confKey client.replication");
    result.fails(1, &["unknown key `client.replicaton' in hadal-dev/client.toml; did you mean `client.replication'?"]);
    let result = shell.run("getconf --config nowhere.toml");
    result.fails(1, &["nowhere.toml"]);
    let result = shell.run("-D client.umsk=1 dfs -ls /");
    assert_eq!(result.code, 1);
}

#[test]
fn journalnode_address_that_cannot_be_dialed_is_rejected() {
    let shell = Shell::new();
    for (address, setting) in [
        ("no-port.invalid", "cluster.journalnodes"),
        ("0.0.0.0:8485", "journalnode.bind_host"),
    ] {
        let config = format!(
            "[[cluster.namenodes]]\nid = \"nn1\"\naddress = \"localhost:8020\"\n\
             [[cluster.journalnodes]]\nid = \"jn1\"\naddress = \"{address}\"\n"
        );
        std::fs::write(shell.path("nn.toml"), config).unwrap();
        let result = shell.run("namenode --config nn.toml --id nn1");
        result.fails(1, &[setting, address]);
    }
}

#[test]
fn getconf_prints_values_and_their_sources() {
    let shell = Shell::new();
    shell.configure(
        "[client]\nreplication = 2\n[cluster]\nnamenodes = [{ id = \"nn1\", address = \"127.0.0.1:8020\" }]\n",
    );
    let result = shell.run("getconf -confKey client.replication");
    assert_eq!((result.code, result.out.as_str()), (0, "2\n"));
    assert!(result.err.contains("hadal-dev/client.toml"));
    let result = shell.run("getconf --quiet -confKey dfs.blocksize");
    assert_eq!((result.out.as_str(), result.err.as_str()), ("128MiB\n", ""));
    let result = shell.run("-D client.replication=5 getconf --json -confKey client.replication");
    assert_contains(&result.out, &["\"value\": \"5\"", "command line"]);
    assert_eq!(shell.run("getconf -namenodes").out, "127.0.0.1:8020\n");
    let all = shell.run("getconf").out;
    assert!(all.contains("client.replication = 2  # hadal-dev/client.toml\n"));
    assert!(all.contains("datanode.heartbeat_interval = 3s  # default\n"));
    let result = shell.run("getconf -confKey client.replicaton");
    result.fails(1, &["is missing", "client.replication"]);
}

/// A URI for a different cluster is rejected based on the name alone, without contacting any node.
#[test]
fn only_the_configured_file_system_is_accepted() {
    let shell = Shell::new();
    shell.configure(
        "[cluster]\nnameservice = \"lake\"\nnamenodes = [{ id = \"nn1\", address = \"127.0.0.1:8020\" }]\n",
    );
    for key in ["fs.defaultFS", "fs.default.name"] {
        let result = shell.run(&format!("getconf --quiet -confKey {key}"));
        assert_eq!((result.code, &*result.out), (0, "hdfs://lake\n"), "{key}");
    }
    let expected = "is not the configured cluster (hdfs://lake";
    for args in [
        "dfs -fs hdfs://sea.invalid:8020 -rm -r /",
        "dfs -D fs.defaultFS=hdfs://sea.invalid:8020 -ls /",
        "dfsadmin -fs hdfs://sea.invalid:8020 -safemode enter",
        "fsck -fs hdfs://sea.invalid:8020 /",
        "balancer -fs hdfs://sea.invalid:8020",
    ] {
        let result = shell.run(args);
        result.fails(1, &[expected]);
    }
    let result = shell.run("haadmin -ns sea -getAllServiceState");
    result.fails(255, &[expected]);
}

#[test]
fn certificates_are_created_but_never_overwritten() {
    use std::os::unix::fs::PermissionsExt;
    let shell = Shell::new();
    let without_ca = shell.run("tls issue --role client --name me keys");
    without_ca.fails(1, &["hadal tls init-ca"]);
    assert_eq!(shell.run("tls init-ca keys").code, 0);
    let issue = "tls issue --role datanode --name dn1 keys --days 30";
    let result = shell.run(issue);
    assert_eq!(result.code, 0, "{}", result.err);
    assert_eq!(result.out, "keys/dn1.pem\nkeys/dn1-key.pem\n");
    for key in ["keys/ca-key.pem", "keys/dn1-key.pem"] {
        let mode = std::fs::metadata(shell.path(key))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600, "{key}");
    }
    let before = std::fs::read(shell.path("keys/dn1.pem")).unwrap();
    for args in [issue, "tls init-ca keys"] {
        let result = shell.run(args);
        result.fails(1, &["exists"]);
    }
    assert_eq!(std::fs::read(shell.path("keys/dn1.pem")).unwrap(), before);
    let custom_output = shell.run("tls issue --role admin --name me keys --out mine");
    assert_eq!(custom_output.out, "mine/me.pem\nmine/me-key.pem\n");
}

#[test]
fn revoked_certificates_are_renewed_only_when_named() {
    let shell = Shell::new();
    let run = |args: &str| {
        let result = shell.run(args);
        assert_eq!(result.code, 0, "{args:?}: {}", result.err);
        result.out
    };
    run("tls init-ca ca");
    run("tls issue --role datanode --name dn1 ca --out host");
    run("tls issue --role datanode --name dn2 ca --out host");
    let revoked = run("tls revoke ca host/dn2.pem");
    assert!(revoked.starts_with("ca/crl.pem"), "{revoked}");
    let renew = "tls renew ca --out host";
    assert_eq!(run(renew), "host/dn1.pem: datanode/dn1\n");
    let renewed_by_name = run(&format!("{renew} --name dn2"));
    assert_eq!(renewed_by_name, "host/dn2.pem: datanode/dn2\n");
    assert_eq!(run(renew).lines().count(), 2);
}

#[test]
fn mistyped_commands_get_suggestions() {
    for (args, hint) in [
        ("dsf", "Did you mean dfs?"),
        ("dfs -lss", "Did you mean -ls"),
        ("dfsadmin -reprot", "Did you mean -report?"),
    ] {
        let result = Shell::new().run(args);
        result.fails(255, &[hint]);
    }
}

#[test]
fn mistyped_ec_commands_get_suggestions() {
    let err = Shell::new().run("ec -setPolcy").err;
    assert_contains(&err, &["Did you mean -setPolicy?"]);
}

#[test]
fn dev_restart_rejects_options_that_it_would_ignore() {
    let err = Shell::new().run("dev --fresh restart").err;
    assert_contains(&err, &["after `hadal dev up`"]);
}

#[test]
fn clients_recognize_a_stopped_dev_cluster_in_any_directory() {
    let shell = Shell::new();
    let dir = shell.path("other");
    std::fs::create_dir_all(format!("{dir}/run")).unwrap();
    std::fs::write(format!("{dir}/cluster.json"), "").unwrap();
    // A stale PID file.
    std::fs::write(format!("{dir}/run/nn1.pid"), "1").unwrap();
    shell.configure(&format!(
        "tls.dir = '{dir}/tls'\ncluster.namenodes = [{{ id = 'nn1', address = '127.0.0.1:1', http = '127.0.0.1:2' }}]"
    ));
    for args in ["dfs -ls", "fsck /", "dfsadmin -report", "ec -listPolicies"] {
        let err = shell.run(args).err;
        assert!(err.contains(&format!("dev --detach --dir {dir}`")), "{err}");
    }
}

#[test]
fn help_groups_commands_and_options() {
    let shell = Shell::new();
    assert!(shell.run("--help").out.contains("Daemons:\n  namenode"));
    let help = shell.run("fsck --help").out;
    let (own, global) = help.split_once("Global options:").unwrap();
    assert!(own.contains("--files") && global.contains("--config"));
}

#[test]
fn import_check_uses_the_permissions_of_the_service() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
    let shell = Shell::new();
    let chmod = |path, mode| {
        std::fs::set_permissions(shell.path(path), PermissionsExt::from_mode(mode)).unwrap()
    };
    let (version, subdir) = ("dn/current/VERSION", "dn/current/subdir");
    std::fs::create_dir_all(shell.path(subdir)).unwrap();
    std::fs::create_dir(shell.path("own")).unwrap();
    let properties = "storageID=DS-1\nclusterID=CID-1\ncTime=0\ndatanodeUuid=1\nstorageType=DATA_NODE\nlayoutVersion=-57\n";
    std::fs::write(shell.path(version), properties).unwrap();
    let (own, hdfs) = (shell.path("own/data"), shell.path("dn"));
    let config = format!("[datanode]\ndirs = [{own:?}]\n[import]\ndatanode_dirs = [{hdfs:?}]\n");
    std::fs::write(shell.path("hadal.toml"), config).unwrap();
    if nix::unistd::geteuid().is_root() {
        for path in ["", "own", "dn", "dn/current", version, subdir] {
            chown(shell.path(path), Some(65_534), None).unwrap();
        }
    }
    let check = || shell.run("--config hadal.toml import check");
    for (path, mode) in [("own", 0o500), ("dn", 0o500), (version, 0o400), (subdir, 0)] {
        chmod(path, mode);
        let result = check();
        chmod(path, 0o700);
        assert_eq!(result.code, 1, "{path}");
        let expected = format!("{path}: Permission denied");
        assert!(
            result.out.contains(&expected),
            "{}{}",
            result.out,
            result.err
        );
    }
    let result = check();
    assert_eq!(result.code, 0, "{}{}", result.out, result.err);

    let owner = Path::new(&hdfs).metadata().unwrap().uid().to_string();
    std::fs::create_dir(shell.path("bin")).unwrap();
    for (user, file, code) in [
        ("other", "hadal.toml", 1),
        (&owner, "hadal.toml", 0),
        ("other", "unrelated.toml", 0),
    ] {
        let script =
            format!("#!/bin/sh\necho Environment=HADAL_CONFIG=$PWD/{file} A=b; echo User={user}");
        std::fs::write(shell.path("bin/systemctl"), script).unwrap();
        chmod("bin/systemctl", 0o755);
        let result = check();
        assert_eq!(result.code, code, "{}{}", result.out, result.err);
        assert_eq!(result.out.contains("service runs as other"), code == 1);
    }
}

#[test]
fn doctor_reports_problems_and_suggests_fixes() {
    let shell = Shell::new();
    let fresh = shell.run("doctor").out;
    assert_contains(&fresh, &["skipped  certificates"]);
    let result = shell.run("doctor --json --dir nowhere -Dtls.dir=nowhere");
    assert_eq!(result.code, 1);
    let found: serde_json::Value = serde_json::from_str(&result.out).unwrap();
    assert_eq!(found["healthy"], false);
    let findings = found["findings"].as_array().unwrap();
    let finding = |start: &str| {
        let has_prefix =
            |finding: &&serde_json::Value| finding["check"].as_str().unwrap().starts_with(start);
        findings
            .iter()
            .find(has_prefix)
            .unwrap_or_else(|| panic!("{start}"))
    };
    assert_eq!(finding("O_DIRECT in nowhere")["verdict"], "bad");
    assert_ne!(finding("O_DIRECT in nowhere")["remedy"], "");
    assert_eq!(finding("certificate")["verdict"], "bad");
    assert_eq!(finding("cluster")["verdict"], "skipped");
    for check in [
        "kernel",
        "io_uring",
        "locked memory",
        "open files",
        "UDP buffers",
        "port",
    ] {
        finding(check);
    }
}

#[test]
fn doctor_stops_an_upgrade_that_depends_on_an_old_default() {
    let shell = Shell::new();
    let write = |name: &str, text: &str| {
        let path = shell.dir.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    };
    let set_format = |format: u16, crc: &str| {
        let owner = "namespace=1\ncluster=c\nblock_pool=p\ncreated_ms=1\ndatanode=1\nstorage=1";
        let text = format!("format={format}\n{owner}\ncrc32c={crc}\n");
        write("data/current/VERSION", &text);
    };
    let stops = || {
        let report = shell.run("doctor --config hadal.toml").out;
        assert_contains(&report, &["kernel"]);
        report.matches("bad  changed ").count()
    };
    let (data, exclude) = (shell.path("data"), shell.path("exclude"));
    let config = format!("datanode.dirs = ['{data}']\nnamenode.hosts_exclude = '{exclude}'");
    write("hadal.toml", &config);
    write("exclude", "dn1,dn2\n");
    write("s3/gw1.toml", "");
    assert_eq!(stops(), 0);
    set_format(9, "85000429");
    assert_eq!(stops(), 0);
    set_format(8, "9f74e260");
    assert_eq!(stops(), 2);
    write("exclude", "dn1\ndn2\n");
    write("s3/gw1.toml", "s3.https = false");
    assert_eq!(stops(), 0);
}

#[test]
fn doctor_names_a_setting_that_a_datanode_would_refuse() {
    let shell = Shell::new();
    let report = shell.run("doctor -Ddatanode.shards=65535").out;
    assert_contains(&report, &["settings of a DataNode", "datanode.shards"]);
}

#[test]
fn non_utf8_arguments_are_rejected() {
    use std::os::unix::ffi::OsStrExt;
    let output = Command::new(assert_cmd::cargo::cargo_bin!("hadal"))
        .args(["dfs", "-ls"])
        .arg(std::ffi::OsStr::from_bytes(b"/bad\xff"))
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(255));
    assert!(String::from_utf8_lossy(&output.stderr).contains("not valid UTF-8"));
}

#[test]
fn update_replaces_only_the_files_that_differ() {
    use std::os::unix::fs::MetadataExt;
    let shell = Shell::new();
    let large = vec![7; 3 << 20];
    let changed = [&large[1..], &[8]].concat();
    let files: [(&str, &[u8], &[u8]); 6] = [
        ("empty", b"", b""),
        ("same", b"abc", b"abc"),
        ("other", b"abc", b"abd"),
        ("shorter", b"abc", b"ab"),
        ("large-same", &large, &large),
        ("large-other", &large, &changed),
    ];
    for directory in ["tree", "out/tree"] {
        std::fs::create_dir_all(shell.path(directory)).unwrap();
    }
    let target = |name: &str| shell.path(&format!("out/tree/{name}"));
    let inode = |name: &str| std::fs::metadata(target(name)).unwrap().ino();
    // The open files keep their inode numbers from being reused.
    let before = files.map(|(name, new, old)| {
        std::fs::write(shell.path(&format!("tree/{name}")), new).unwrap();
        std::fs::write(target(name), old).unwrap();
        (inode(name), std::fs::File::open(target(name)).unwrap())
    });
    let result = shell.local("-cp -update tree out");
    assert_eq!(result.code, 0, "{}", result.err);
    for ((name, new, old), (old_inode, _)) in files.into_iter().zip(&before) {
        assert!(std::fs::read(target(name)).unwrap() == new, "{name}");
        assert_eq!(inode(name) == *old_inode, new == old, "{name}");
    }
}

/// A thread that is inside libkrb5 would abort the process after that library's destructor.
#[test]
fn exit_runs_no_destructors_of_libraries() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hadal"));
    let output = command.env("LD_DEBUG", "files").arg("-V").output().unwrap();
    let trace = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && output.stdout.starts_with(b"hadal"));
    assert!(
        trace.contains("calling init") && !trace.contains("calling fini"),
        "{trace}"
    );
}
