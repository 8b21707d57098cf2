//! Tests that `hadal dfs` and related commands act on the cluster, paths and local files that the
//! user intended.

use harness::{TestCluster, assert_contains, run, take_turn};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::process::Command;

/// The cases run in one test so that they can share a cluster.
#[test]
fn arguments_are_interpreted_as_in_hdfs() {
    let _turn = take_turn();
    let cluster = TestCluster::start(3);
    cluster.write_local("one", "one\n");
    cluster.write_local("two", "two\n");
    uris_for_another_cluster_are_rejected(&cluster);
    uris_for_this_cluster_resolve_to_paths(&cluster);
    file_uris_mix_with_cluster_paths(&cluster);
    hadoop_settings_are_accepted(&cluster);
    escaped_globs_match_one_file_in_every_command(&cluster);
    reserved_names_cannot_be_created(&cluster);
    downloads_write_through_links_pipes_and_devices(&cluster);
    pipes_can_be_uploaded(&cluster);
    each_preserve_flag_keeps_only_its_attribute(&cluster);
    setrep_does_not_wait_for_impossible_replication(&cluster);
    concat_explains_its_failure(&cluster);
    rm_safely_prompts_before_deleting_many_files(&cluster);
    overlapped_commands_keep_their_order(&cluster);
    update_compares_contents(&cluster);
    update_continues_an_earlier_copy(&cluster);
    quota_errors_name_each_missing_file(&cluster);
    cp_reaches_a_second_cluster(&cluster);
}

fn uris_for_another_cluster_are_rejected(cluster: &TestCluster) {
    cluster.dfs(&["-put", "one", "/precious"]).ok();
    let other = "hdfs://another-cluster.invalid:8020";
    let foreign_path = format!("{other}/precious");
    for args in [
        &["dfs", "-rm", &foreign_path][..],
        &["dfs", "-rm", "-f", "-r", &foreign_path],
        &["dfs", "-ls", &foreign_path],
        &["dfs", "-put", "one", &foreign_path],
        &["dfs", "-cp", "/precious", &foreign_path],
        &["dfs", "-mv", &foreign_path, "/gone"],
        &["dfs", "-appendToFile", "one", &foreign_path],
        &["dfs", "-fs", other, "-rm", "/precious"],
        &[
            "dfs",
            "-D",
            &format!("fs.defaultFS={other}"),
            "-rm",
            "/precious",
        ],
        &["dfsadmin", "-fs", other, "-safemode", "get"],
        &["dfsadmin", "-listOpenFiles", "-path", &foreign_path],
        &["debug", "recoverLease", "-path", &foreign_path],
        &["fsck", &foreign_path],
        &["fsck", "-fs", other, "/"],
    ] {
        cluster
            .run(args)
            .refused(&[other, "is not the configured cluster"]);
    }
    assert_eq!(cluster.cat("/precious"), "one\n");
}

fn uris_for_this_cluster_resolve_to_paths(cluster: &TestCluster) {
    let default = cluster.hadal("getconf --quiet -confKey fs.defaultFS");
    let default = default.ok().stdout.trim_end().to_owned();
    let namenode = cluster.hadal("getconf -namenodes").ok().stdout;
    let namenode = format!("hdfs://{}", namenode.trim_end());
    let by_name = namenode.replace("127.0.0.1", "localhost");
    for uri in [&default, &namenode, &by_name] {
        let path = format!("{uri}/precious");
        assert_eq!(cluster.cat(&path), "one\n", "{uri}");
        let listed = cluster.dfs(&["-fs", uri, "-ls", "-C", &format!("{uri}/prec*")]);
        assert_eq!(listed.ok().stdout.lines().count(), 1);
        cluster.run(&["fsck", &path]).ok();
    }
}

fn file_uris_mix_with_cluster_paths(cluster: &TestCluster) {
    let uri = |name: &str| format!("file://{}", cluster.local(name).display());
    cluster.write_local("a b", "spaced\n");
    for (args, text) in [
        (&["-mkdir", "/mixed", &uri("mixed")][..], ""),
        (&["-cp", &uri("{one,two}"), "/precious", "/mixed"], ""),
        (&["-put", &uri("a%20b"), "/mixed/spaced"], ""),
        (&["-cp", "/mixed/*", &uri("mixed")], ""),
        (&["-cat", &uri("mixed/s*"), "/mixed/two"], "spaced\ntwo\n"),
        (
            &["-getmerge", "/mixed/one", &uri("two"), &uri("merged")],
            "",
        ),
        (
            &["-fs", "file:///", "-cat", "merged", "hdfs:///precious"],
            "one\ntwo\none\n",
        ),
    ] {
        assert_eq!(cluster.dfs(args).ok().stdout, text, "{args:?}");
    }
    let moved = cluster.dfs(&["-mv", &uri("merged"), "/mixed"]);
    moved.refused(&["Does not match target filesystem"]);
}

fn hadoop_settings_are_accepted(cluster: &TestCluster) {
    let put = cluster.dfs(&[
        "-D",
        "mapreduce.job.queuename=q",
        "-Ddfs.client.socket-timeout=1",
        "-D",
        "dfs.replication=1",
        "-put",
        "one",
        "/settings",
    ]);
    let text = put.ok().stderr;
    assert_eq!(text.lines().count(), 1, "{text}");
    let parts = ["mapreduce.job.queuename", "dfs.client.socket-timeout"];
    assert_contains(&text, &parts);
    let replication = cluster.dfs(&["-stat", "%r", "/settings"]).ok().stdout;
    assert_eq!(replication, "1\n");
    for (setting, word) in [
        ("dfs.replication=0", "at least 1"),
        ("client.replicaton=1", "did you mean `client.replication'"),
    ] {
        let put = cluster.dfs(&["-D", setting, "-put", "one", "/never"]);
        put.refused(&[word]);
    }
    cluster.dfs(&["-cat", "/never"]).refused(&["No such file"]);
}

/// `/w/a\*b` must match only the file `a*b`.
fn escaped_globs_match_one_file_in_every_command(cluster: &TestCluster) {
    const STARRED: &str = "/w/a\\*b";
    cluster.dfs(&["-mkdir", "/w", "/w/into"]).ok();
    cluster.dfs(&["-put", "one", STARRED]).ok();
    cluster.dfs(&["-put", "two", "/w/axb"]).ok();
    for (args, text) in [
        (&["-cat", STARRED][..], "one\n"),
        (&["-text", STARRED], "one\n"),
        // These two commands do not expand globs, so the name is not escaped.
        (&["-head", "/w/a*b"], "one\n"),
        (&["-tail", "/w/a*b"], "one\n"),
        (&["-ls", "-C", STARRED], "/w/a*b\n"),
        (&["-find", STARRED], "/w/a*b\n"),
        (&["-du", STARRED], "4  12  /w/a*b\n"),
        (&["-stat", "%n", STARRED], "a*b\n"),
        (&["-test", "-f", STARRED], ""),
        (&["-setrep", "2", STARRED], "Replication 2 set: /w/a*b\n"),
        (&["-chmod", "600", STARRED], ""),
        (&["-touch", STARRED], ""),
        (&["-appendToFile", "two", STARRED], ""),
        (&["-cat", STARRED], "one\ntwo\n"),
        (&["-cp", STARRED, "/w/into"], ""),
        (&["-cp", "-f", STARRED, "/w/into/a\\*b"], ""),
        (&["-mv", "/w/into/a\\*b", "/w/c\\*d"], ""),
        (&["-concat", STARRED, "/w/c\\*d"], ""),
        (
            &["-truncate", "0", STARRED],
            "Truncated /w/a*b to length: 0\n",
        ),
        (&["-touchz", STARRED], ""),
        (&["-stat", "%b %r %a", "/w/axb"], "4 3 644\n"),
        (&["-ls", "-C", "/w"], "/w/a*b\n/w/axb\n/w/into\n"),
        (&["-rm", "-skipTrash", STARRED], "Deleted /w/a*b\n"),
        // A glob that matches exactly one file resolves to that file, even as a destination.
        (&["-appendToFile", "one", "/w/a?b"], ""),
        (&["-ls", "-C", "/w"], "/w/axb\n/w/into\n"),
        (&["-cat", "/w/a*"], "two\none\n"),
    ] {
        assert_eq!(cluster.dfs(args).ok().stdout, text, "{args:?}");
    }
    cluster.dfs(&["-touchz", "/w/ayb"]).ok();
    let ambiguous = cluster.dfs(&["-appendToFile", "one", "/w/a?b"]);
    ambiguous.refused(&["`/w/a?b': Too many matches"]);
}

fn reserved_names_cannot_be_created(cluster: &TestCluster) {
    for args in [
        &["-mkdir", "/w/.snapshot"][..],
        &["-mkdir", "-p", "/w/.snapshot/s1/a"],
        &["-touchz", "/w/.snapshot"],
        &["-put", "one", "/w/.snapshot"],
        &["-mv", "/w/axb", "/w/.snapshot"],
    ] {
        cluster.dfs(args).refused(&["is a reserved name"]);
    }
    cluster
        .dfs(&["-mkdir", "/.reserved"])
        .refused(&["File exists"]);
    let put = cluster.dfs(&["-put", "one", "/.reserved"]);
    put.refused(&["Invalid path name /.reserved/one"]);
    assert_eq!(cluster.dfs(&["-test", "-e", "/w/.snapshot"]).code, 1);
    cluster.dfs(&["-mkdir", "/w/.reserved"]).ok();
}

fn downloads_write_through_links_pipes_and_devices(cluster: &TestCluster) {
    let local = |name: &str| cluster.local(name);
    cluster.write_local("file", "old and longer\n");
    std::fs::set_permissions(local("file"), std::fs::Permissions::from_mode(0o640))
        .expect("set the file's permissions");
    symlink("file", local("link")).expect("the symlink is created");
    let get = |target: &str| cluster.dfs(&["-get", "-f", "/precious", target]).ok();
    get("link");
    assert!(local("link").is_symlink());
    assert_eq!(
        std::fs::read(local("file")).expect("the file exists"),
        b"one\n"
    );
    let mode = local("file").metadata().expect("the file exists").mode();
    assert_eq!(mode & 0o7777, 0o640);
    run(Command::new("mkfifo").arg(local("pipe"))).ok();
    let reading = std::thread::spawn({
        let pipe = local("pipe");
        move || std::fs::read(pipe).expect("the pipe is readable")
    });
    get("pipe");
    assert_eq!(reading.join().expect("the reader does not panic"), b"one\n");
    get("/dev/null");
    let null = std::fs::metadata("/dev/null").expect("/dev/null exists");
    assert!(!null.is_file());
    let refused_without_force = cluster.dfs(&["-get", "/precious", "file"]);
    refused_without_force.refused(&["`file': File exists"]);
}

fn pipes_can_be_uploaded(cluster: &TestCluster) {
    let program = harness::hadal().display().to_string();
    let script = format!(
        "{program} dfs -put <(echo from a pipe) /piped && \
         echo from standard input | {program} dfs -put /dev/stdin /stdin && \
         {program} dfs -cat /piped /stdin"
    );
    let mut bash = Command::new("bash");
    bash.args(["-c", &script])
        .env("HADAL_CONFIG", cluster.root().join("client.toml"));
    let text = run(&mut bash).ok().stdout;
    assert_eq!(text, "from a pipe\nfrom standard input\n");
    // A pipe inside a directory tree is skipped, because it might never get a writer.
    std::fs::create_dir(cluster.local("tree")).expect("create the directory");
    run(Command::new("mkfifo").arg(cluster.local("tree/pipe"))).ok();
    cluster.dfs(&["-put", "tree", "/"]).refused(&["tree/pipe"]);
}

fn each_preserve_flag_keeps_only_its_attribute(cluster: &TestCluster) {
    cluster.dfs(&["-put", "one", "/source"]).ok();
    cluster.dfs(&["-chmod", "751", "/source"]).ok();
    cluster.dfs(&["-chown", "someone:some", "/source"]).ok();
    cluster
        .dfs(&["-touch", "-t", "20200102:030405", "/source"])
        .ok();
    let stat = |path: &str| {
        let text = cluster.dfs(&["-stat", "%Y %u:%g %a", path]).ok().stdout;
        let words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
        <[String; 3]>::try_from(words).expect("`-stat` prints three fields")
    };
    let source = stat("/source");
    for (option, preserved) in [
        ("-pt", [true, false, false]),
        ("-po", [false, true, false]),
        ("-pp", [false, false, true]),
        ("-ptop", [true; 3]),
        ("-p", [true; 3]),
    ] {
        cluster.dfs(&["-cp", "-f", option, "/source", "/copy"]).ok();
        let copy = stat("/copy");
        let same = [0, 1, 2].map(|at| copy[at] == source[at]);
        assert_eq!(same, preserved, "{option}: {copy:?}");
    }
    cluster
        .dfs(&["-setfacl", "-m", "user:ann:rwx,mask::r-x", "/source"])
        .ok();
    cluster
        .dfs(&["-setfattr", "-n", "user.a", "-v", "0x6f6b", "/source"])
        .ok();
    for (option, acl, xattr) in [
        ("-p", false, false),
        ("-pa", true, false),
        ("-px", false, true),
    ] {
        cluster.dfs(&["-cp", "-f", option, "/source", "/copy"]).ok();
        let prints = |args: &[&str], text: &str| cluster.dfs(args).ok().stdout.contains(text);
        let found = [
            prints(&["-ls", "/copy"], "-rwxr-x--x+"),
            prints(&["-getfacl", "/copy"], "user:ann:rwx\t#effective:r-x\n"),
            prints(&["-getfattr", "-d", "/copy"], "user.a=\"ok\"\n"),
        ];
        assert_eq!(found, [acl, acl, xattr], "{option}");
    }
}

fn setrep_does_not_wait_for_impossible_replication(cluster: &TestCluster) {
    let set = cluster.dfs(&["-setrep", "-w", "5", "/precious"]);
    set.refused(&["5 replicas", "the cluster has only 3"]);
    let set = cluster.dfs(&["-setrep", "-w", "2", "/precious"]).ok();
    assert!(set.stdout.ends_with("done\n"), "{}", set.stdout);
    // `-w` does not wait if the change was rejected.
    cluster
        .dfs(&["-setrep", "-w", "513", "/precious"])
        .refused(&["512"]);
}

fn concat_explains_its_failure(cluster: &TestCluster) {
    cluster.dfs(&["-touchz", "/void"]).ok();
    let joined = cluster.dfs(&["-concat", "/precious", "/void"]);
    joined.refused(&["source file /void is invalid or empty"]);
}

fn rm_safely_prompts_before_deleting_many_files(cluster: &TestCluster) {
    std::fs::create_dir(cluster.local("many")).expect("create the directory");
    for n in 0..101 {
        cluster.write_local(&format!("many/{n}"), "");
    }
    cluster.dfs(&["-put", "many", "/many"]).ok();
    // If the prompt gets no input, the answer is no.
    let prompted = cluster.dfs(&["-rm", "-skipTrash", "-r", "-safely", "/many"]);
    assert_contains(&prompted.stderr, &["101 files"]);
    cluster.dfs(&["-test", "-d", "/many"]).ok();
    cluster.dfs(&["-rm", "-skipTrash", "-r", "/many"]).ok();
}

fn overlapped_commands_keep_their_order(cluster: &TestCluster) {
    let (mut all, mut files) = (Vec::new(), Vec::new());
    for number in 10..60 {
        let directory = format!("wide/d{number}");
        std::fs::create_dir_all(cluster.local(&directory)).unwrap();
        cluster.write_local(&format!("{directory}/f"), number.to_string());
        all.extend([format!("/{directory}"), format!("/{directory}/f")]);
        files.push(format!("/{directory}/f"));
    }
    let lines = |args: &[&str]| -> Vec<String> {
        let output = cluster.dfs(args).ok();
        output.stdout.lines().map(String::from).collect()
    };
    let prefixed = |prefix: &str| -> Vec<String> {
        files.iter().map(|file| format!("{prefix}{file}")).collect()
    };
    cluster.dfs(&["-put", "wide", "/"]).ok();
    assert_eq!(cluster.cat("/wide/d59/f"), "59");
    assert_eq!(lines(&["-ls", "-R", "-C", "/wide"]), all);
    assert_eq!(lines(&["-find", "/wide", "-name", "f"]), files);
    assert_eq!(
        lines(&["-setrep", "2", "/wide"]),
        prefixed("Replication 2 set: ")
    );
    let report = cluster.hadal("fsck /wide -files").ok().stdout;
    let checked = report.lines().filter_map(|line| line.split(' ').next());
    let checked: Vec<&str> = checked
        .filter(|it| it.starts_with("/wide/d") && !it.ends_with(':'))
        .collect();
    assert_eq!(checked, all);
    assert_eq!(
        lines(&["-rm", "-skipTrash", "/wide/*/f"]),
        prefixed("Deleted ")
    );
    let nested = cluster.dfs(&["-rm", "-r", "-skipTrash", "/wide", "/wide/d10"]);
    assert_eq!(nested.stdout, "Deleted /wide\n");
    nested.fails(1, &["`/wide/d10': No such file or directory"]);
}

fn update_compares_contents(cluster: &TestCluster) {
    let modified = |path: &str| cluster.dfs(&["-stat", "%Y", path]).ok().stdout;
    cluster.dfs(&["-put", "-f", "one", "two", "/"]).ok();
    for (command, same, other) in [("-put", "one", "two"), ("-cp", "/one", "/two")] {
        let update = |source| cluster.dfs(&[command, "-update", source, "/updated"]).ok();
        update(same);
        cluster.hadal("dfs -touch -t 20200102:030405 /updated").ok();
        let before = modified("/updated");
        update(same);
        assert_eq!(modified("/updated"), before, "{command}");
        update(other);
        assert_eq!(cluster.cat("/updated"), "two\n", "{command}");
    }
}

fn write_tree(cluster: &TestCluster, files: &[&str]) {
    for file in files {
        std::fs::create_dir_all(cluster.local(file).parent().unwrap()).unwrap();
        cluster.write_local(file, file);
    }
}

fn files_under(cluster: &TestCluster, path: &str) -> Vec<String> {
    let found = cluster.dfs(&["-find", path, "-name", "*.txt"]).ok().stdout;
    found.lines().map(|it| it[path.len()..].into()).collect()
}

fn update_continues_an_earlier_copy(cluster: &TestCluster) {
    write_tree(cluster, &["docs/a.txt", "docs/sub/b.txt", "pkg/pkg/c.txt"]);
    let prepare = "dfs -mkdir -p /again/empty /again/used/x /again/other /again/parent";
    cluster.hadal(prepare).ok();
    cluster.hadal("dfs -put one /again/other/a.txt").ok();
    let update = |source, destination| cluster.dfs(&["-put", "-update", source, destination]);
    update("docs", "/again/other").fails(1, &["may be an earlier copy", "`docs/.'"]);
    let (inside, itself) = (["/docs/a.txt", "/docs/sub/b.txt"], ["/a.txt", "/sub/b.txt"]);
    for (source, destination, expected) in [
        ("docs", "/again/docs", &itself[..]),
        ("docs/", "/again/docs/", &itself),
        ("docs/.", "/again/new", &itself),
        ("docs/./", "/again/new/", &itself),
        ("docs", "/again/empty", &inside),
        ("docs", "/again/used", &inside),
        ("docs", "/again/other/", &["/a.txt", inside[0], inside[1]]),
        ("pkg/.", "/again/renamed", &["/pkg/c.txt"]),
        ("pkg", "/again/parent/", &["/pkg/pkg/c.txt"]),
    ] {
        let directory = destination.trim_end_matches('/');
        for _ in 0..2 {
            update(source, destination).ok();
            assert_eq!(files_under(cluster, directory), expected, "{destination}");
        }
    }
    assert_eq!(cluster.cat("/again/other/a.txt"), "one\n");
    update("pkg", "/again/renamed").fails(1, &["may be an earlier copy"]);
    cluster.hadal("dfs -rm -r -skipTrash /again/docs/sub").ok();
    cluster.hadal("dfs -touchz /again/docs/_SUCCESS").ok();
    update("docs", "/again/docs").ok();
    assert_eq!(files_under(cluster, "/again/docs"), itself);
    cluster.hadal("dfs -mkdir /again/one").ok();
    cluster.hadal("dfs -put docs /again/one").ok();
    let matched = cluster.hadal("dfs -cp -update /again/one/* /again/docs");
    matched.fails(1, &["may be an earlier copy"]);
    let twice = cluster.hadal("dfs -cp -update /again/new/a.txt /again/other/a.txt /again/used");
    twice.fails(1, &["another source is copied there"]);
}

fn quota_errors_name_each_missing_file(cluster: &TestCluster) {
    let names = [
        "five/1.txt",
        "five/2.txt",
        "five/3.txt",
        "five/4.txt",
        "five/5.txt",
    ];
    write_tree(cluster, &names);
    cluster.hadal("dfs -mkdir /limited").ok();
    cluster.hadal("dfsadmin -setQuota 4 /limited").ok();
    let put = cluster.hadal("dfs -put five /limited");
    put.fails(1, &["quota"]);
    let copied = files_under(cluster, "/limited");
    assert_eq!(copied.len(), 2);
    for name in names {
        let is_reported = put.stderr.contains(&format!("`{name}'"));
        assert_ne!(is_reported, copied.contains(&format!("/{name}")), "{name}");
    }
}

/// Both clusters have the same name, but different CAs.
fn cp_reaches_a_second_cluster(cluster: &TestCluster) {
    let second = TestCluster::start(1);
    let cp = |target: &TestCluster, words: &str| {
        let mut command = cluster.command();
        command.args(["dfs", "-D", "dfs.replication=1", "-cp", "-targetConfig"]);
        run(command
            .arg(target.root().join("client.toml"))
            .args(words.split(' ')))
    };
    for _ in 0..2 {
        cp(&second, "-update /again/new/. /backup").ok();
        assert_eq!(files_under(&second, "/backup"), ["/a.txt", "/sub/b.txt"]);
    }
    assert_eq!(second.cat("/backup/sub/b.txt"), "docs/sub/b.txt");
    assert_eq!(cluster.hadal("dfs -test -e /backup").code, 1);
    cp(&second, "/one /one").ok();
    assert_eq!(second.cat("/one"), "one\n");
    cp(cluster, "-f -d /one /one").fails(1, &["are in the same file system"]);
    assert_eq!(cluster.cat("/one"), "one\n");
}
