//! Tests that `hadal dfs` matches the messages and exit codes of Hadoop's FsShell on a real
//! cluster.

use crate::console::metric;
use harness::{Output, Rng, TestCluster, assert_contains, eventually, hadal, run, take_turn};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::Command;

#[track_caller]
fn fails(output: &Output, code: i32, error: &str) {
    assert_eq!((output.code, output.error()), (code, error));
    assert_eq!(output.stdout, "");
}

/// Reduces each line of a listing to its mode, replication, size and path.
fn listing(output: Output) -> Vec<String> {
    let words = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["Found", ..] => line.to_owned(),
            [mode, replication, _, _, size, _, _, path] => {
                format!("{mode} {replication} {size} {path}")
            }
            _ => panic!("not a listing: {line}"),
        }
    };
    output.ok().stdout.lines().map(words).collect()
}

#[test]
fn basic_file_commands_work() {
    let _turn = take_turn();
    let cluster = TestCluster::start(3);
    let content = Rng::fresh().bytes(3_000_000);
    cluster.write_local("three", &content);
    cluster.write_local("hello", "hello\n");
    assert_eq!(cluster.dfs(&["-ls", "/"]).ok().stdout, "");
    cluster.dfs(&["-mkdir", "-p", "/a/b"]).ok();
    cluster.dfs(&["-put", "three", "/a/f"]).ok();
    cluster.dfs(&["-put", "hello", "/a"]).ok();
    assert_eq!(cluster.dfs(&["-cat", "/a/f"]).ok().bytes, content);
    cluster.dfs(&["-get", "/a/f", "back"]).ok();
    assert_eq!(std::fs::read(cluster.local("back")).unwrap(), content);
    assert_eq!(
        listing(cluster.dfs(&["-ls", "/a"])),
        [
            "Found 3 items",
            "drwxr-xr-x - 0 /a/b",
            "-rw-r--r-- 3 3000000 /a/f",
            "-rw-r--r-- 3 6 /a/hello"
        ]
    );
    cluster.dfs(&["-mv", "/a/hello", "/a/b"]).ok();
    assert_eq!(
        listing(cluster.dfs(&["-ls", "-R", "/a"])),
        [
            "drwxr-xr-x - 0 /a/b",
            "-rw-r--r-- 3 6 /a/b/hello",
            "-rw-r--r-- 3 3000000 /a/f"
        ]
    );
    for (args, stdout_text) in [
        (&["-cat", "/a/b/hello"][..], "hello\n"),
        (
            &["-du", "/a"],
            "6        18       /a/b\n3000000  9000000  /a/f\n",
        ),
        (&["-du", "-s", "/a"], "3000006  9000018  /a\n"),
        (
            &["-count", "/a"],
            "           2            2            3000006 /a\n",
        ),
        (
            &["-stat", "%n %b %r %F %a %o", "/a/f"],
            "f 3000000 3 regular file 644 134217728\n",
        ),
        (&["-touchz", "/a/empty"], ""),
        (&["-chmod", "600", "/a/empty"], ""),
        (&["-stat", "%a %b", "/a/empty"], "600 0\n"),
        (&["-rm", "-skipTrash", "/a/empty"], "Deleted /a/empty\n"),
        (&["-rm", "-f", "/a/empty"], ""),
        (&["-mkdir", "/x/../e"], ""),
        (&["-stat", "%F", "/e"], "directory\n"),
    ] {
        assert_eq!(cluster.dfs(args).ok().stdout, stdout_text, "{args:?}");
    }
    for (flag, path, code) in [
        ("-e", "/a/f", 0),
        ("-e", "/none", 1),
        ("-d", "/a", 0),
        ("-d", "/a/f", 1),
        ("-f", "/a/f", 0),
        ("-z", "/a/f", 1),
        ("-s", "/a/f", 0),
        ("-s", "/a", 1),
        ("-z", "/a", 0),
        ("-r", "/a/f", 0),
        ("-w", "/none", 1),
    ] {
        assert_eq!(
            cluster.dfs(&["-test", flag, path]).code,
            code,
            "{flag} {path}"
        );
    }
    let checksum = |path| {
        let stdout_text = cluster.dfs(&["-checksum", path]).ok().stdout;
        let words: Vec<&str> = stdout_text.trim_end().split('\t').collect();
        assert_eq!((words[0], words.len()), (path, 3), "{stdout_text}");
        words[2].to_owned()
    };
    cluster.dfs(&["-put", "three", "/a/same"]).ok();
    assert_eq!(checksum("/a/f"), checksum("/a/same"));
    assert_ne!(checksum("/a/f"), checksum("/a/b/hello"));
    // Existing files are only overwritten with `-f`.
    cluster.dfs(&["-put", "-f", "hello", "/a/same"]).ok();
    assert_eq!(cluster.cat("/a/same"), "hello\n");
    assert_eq!(
        cluster.dfs(&["-rm", "-skipTrash", "-r", "/a"]).ok().stdout,
        "Deleted /a\n"
    );
    assert_eq!(
        listing(cluster.dfs(&["-ls", "/"])),
        ["Found 1 items", "drwxr-xr-x - 0 /e"]
    );
}

#[test]
fn file_that_is_read_repeatedly_comes_from_the_page_cache() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    let content = Rng::fresh().bytes(8 << 20);
    cluster.write_local("hot", &content);
    cluster.dfs(&["-put", "hot", "/hot"]).ok();
    let from_disk = || metric(&cluster, "dn1", "process_disk_read_bytes_total");
    eventually("a read spares the disk", || {
        let before = from_disk();
        assert!(cluster.dfs(&["-cat", "/hot"]).ok().bytes == content);
        let bytes = (from_disk() - before) as usize;
        (bytes < content.len() / 8)
            .then_some(())
            .ok_or(format!("{bytes} bytes came from the disk"))
    });
}

#[test]
fn error_messages_match_fsshell() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    cluster.write_local("hello", "hello\n");
    cluster.dfs(&["-mkdir", "-p", "/a/b"]).ok();
    cluster.dfs(&["-put", "hello", "/a/f"]).ok();
    cluster.dfs(&["-put", "hello", "/a/g"]).ok();
    cluster.dfs(&["-mkdir", "-p", "/taken/hello"]).ok();
    std::fs::create_dir_all(cluster.local("tree/below")).unwrap();
    let default = cluster.hadal("getconf --quiet -confKey fs.defaultFS");
    let default = default.ok().stdout;
    let dfs = |line: &str| cluster.hadal(&format!("dfs {line}"));
    for (line, error) in [
        ("-ls /none", "ls: `/none': No such file or directory"),
        ("-cat /none", "cat: `/none': No such file or directory"),
        ("-cat /a", "cat: `/a': Is a directory"),
        ("-get /none x", "get: `/none': No such file or directory"),
        ("-get /a/f hello", "get: `hello': File exists"),
        ("-put none /a/h", "put: `none': No such file or directory"),
        ("-put hello /a/f", "put: `/a/f': File exists"),
        ("-put -f hello /taken", "put: `/taken/hello': File exists"),
        ("-put tree /a/f", "put: `/a/f': File exists"),
        (
            "-put hello /no/h",
            "put: `/no/h': No such file or directory: `DEFAULT/no/h'",
        ),
        ("-mkdir /a", "mkdir: `/a': File exists"),
        (
            "-mkdir /no/x",
            "mkdir: `DEFAULT/no': No such file or directory",
        ),
        ("-mv /none /a/z", "mv: `/none': No such file or directory"),
        ("-mv /a/f /a/g", "mv: `/a/g': File exists"),
        ("-mv /a/f /a", "mv: `/a/f': File exists"),
        (
            "-mv /none /no/x",
            "mv: `/no/x': No such file or directory: `DEFAULT/no/x'",
        ),
        (
            "-touchz /no/x",
            "touchz: `/no/x': No such file or directory: `DEFAULT/no/x'",
        ),
        ("-tail /a/f*", "tail: `/a/f*': No such file or directory"),
        ("-rm /a", "rm: `/a': Is a directory"),
        ("-rm /none", "rm: `/none': No such file or directory"),
        ("-rmdir /a", "rmdir: `/a': Directory is not empty"),
        ("-stat /none", "stat: `/none': No such file or directory"),
        ("-checksum /a", "checksum: `/a': Is a directory"),
        ("-touchz /a", "touchz: `/a': Is a directory"),
        ("-touchz /a/f", "touchz: `/a/f': Not a zero-length file"),
    ] {
        fails(&dfs(line), 1, &error.replace("DEFAULT", default.trim_end()));
    }
    for (line, error) in [
        ("-bogus", "-bogus: Unknown command"),
        (
            "-truncate 7 /a/f",
            "-truncate: Cannot truncate to a larger file size. Current size: 6, truncate size: 7.",
        ),
        ("-ls -Q /", "-ls: Illegal option -Q"),
        ("-mv /a", "-mv: Not enough arguments: expected 2 but got 1"),
        (
            "-chmod 999 /a/f",
            "-chmod: chmod : mode '999' does not match the expected pattern.",
        ),
    ] {
        fails(&dfs(line), 255, error);
    }
    assert_eq!(cluster.hadal("bogus").code, 255);
    // A directory cannot be moved into itself, and a file cannot have children.
    for line in [
        "-mv /a /a/b",
        "-mkdir /a/f/x",
        "-put hello /a/f/x",
        "-rm -skipTrash -r /",
    ] {
        let output = dfs(line);
        assert_eq!(output.code, 1, "{line}");
        assert!(!output.stderr.is_empty(), "{line}");
    }
    let rejected = cluster.hadal("dfsadmin -saveNamespace");
    let error = "saveNamespace: Safe mode should be turned ON in order to create namespace image.";
    fails(&rejected, 255, error);
    cluster.hadal("dfsadmin -safemode enter").ok();
    let report = cluster.hadal("dfsadmin -report").ok().stdout;
    assert!(report.starts_with("Safe mode is ON\n"), "{report}");
    let rejected = cluster.dfs(&["-chmod", "777", "/a/f"]);
    rejected.fails(
        1,
        &[
            "chmod: changing permissions of '/a/f': ",
            "Name node is in safe mode.",
        ],
    );
    // None of the failed commands may have changed anything.
    let names = cluster.dfs(&["-ls", "-C", "-R", "/"]).ok().stdout;
    assert_eq!(names, "/a\n/a/b\n/a/f\n/a/g\n/taken\n/taken/hello\n");
    assert_eq!(cluster.cat("/a/f"), "hello\n");
}

/// A name can be up to 255 bytes (not characters) of any UTF-8. A path can have up to 8000
/// characters and 1000 components. The client resolves `..`, `.` and empty components.
#[test]
fn valid_names_are_accepted_and_invalid_ones_are_reported() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    cluster.write_local("hello", "hello\n");
    let longest = format!("/{}", "n".repeat(255));
    let too_long = format!("/{}", "m".repeat(256));
    // 'ä' takes two bytes.
    let too_many_bytes = format!("/{}", "ä".repeat(128));
    cluster.dfs(&["-mkdir", &longest]).ok();
    cluster
        .dfs(&["-put", "hello", &format!("{longest}/f")])
        .ok();
    for name in [&too_long, &too_many_bytes] {
        let output = cluster.dfs(&["-mkdir", name]);
        assert_eq!(output.code, 1);
        let error = output.error();
        assert!(
            error.starts_with("mkdir: ") && error.contains(&name[1..]),
            "{error}"
        );
        assert_contains(error, &["The maximum path component name limit"]);
    }
    // Paths that are too long or too deep as a whole.
    let long = format!("/{}", "x".repeat(199)).repeat(41);
    let deep = "/a".repeat(1001);
    for path in [&long, &deep] {
        let error = "mkdir: mkdirs: Pathname too long.  Limit 8000 characters, 1000 levels.";
        fails(&cluster.dfs(&["-mkdir", "-p", path]), 1, error);
        let error = format!("ls: `{path}': No such file or directory");
        fails(&cluster.dfs(&["-ls", path]), 1, &error);
    }
    // Each path as written, and its normalized form.
    for (written, path) in [
        ("//d//e", "/d/e"),
        ("/d/./../d/e/../g", "/d/g"),
        ("/../d/ä b\u{1f40b}\n", "/d/ä b\u{1f40b}\n"),
    ] {
        cluster.dfs(&["-mkdir", "-p", written]).ok();
        cluster.dfs(&["-test", "-d", path]).ok();
        cluster.dfs(&["-rmdir", path]).ok();
    }
    // Names that are not valid UTF-8, both on the command line and in a local directory.
    let bad = OsStr::from_bytes(b"bad\xff");
    let mut command = Command::new(hadal());
    command.env("HADAL_CONFIG", cluster.root().join("client.toml"));
    let output = run(command.args(["dfs", "-mkdir"]).arg(bad));
    output.fails(255, &["bad\u{fffd}", "is not valid UTF-8"]);
    let tree = cluster.local("tree");
    std::fs::create_dir_all(&tree).unwrap();
    for name in [OsStr::new("good"), bad] {
        std::fs::write(tree.join(name), "x").unwrap();
    }
    let output = cluster.dfs(&["-put", "tree", "/d"]);
    output.fails(1, &["put: `tree/bad\u{fffd}': the name is not valid UTF-8"]);
    assert_eq!(cluster.cat("/d/tree/good"), "x");
    cluster.dfs(&["-rm", "-skipTrash", "-r", "/d"]).ok();
    let names = cluster.dfs(&["-ls", "-C", "-R", "/"]).ok().stdout;
    assert_eq!(names, format!("{longest}\n{longest}/f\n"));
}
