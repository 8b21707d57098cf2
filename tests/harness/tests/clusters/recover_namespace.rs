//! Tests `namenode -recover`. If the same segment is missing from every JournalNode, the command
//! reads the journal up to the gap and starts a new journal from there.

use harness::{TestCluster, assert_contains, eventually, find_files, take_turn};
use std::ffi::OsString;

const JOURNALNODES: [&str; 3] = ["jn1", "jn2", "jn3"];

/// If the journal has no gap, the command changes nothing. If there is a gap, the command reports
/// the lost range and drops edits only when forced. Afterward, the namespace is writable and
/// contains only the changes from before the gap.
#[test]
fn journal_gap_is_reported_and_dropped_only_when_forced() {
    let _turn = take_turn();
    let cluster = TestCluster::start(1);
    for at in 0..5 {
        cluster.dfs(&["-mkdir", &format!("/kept-{at}")]).ok();
    }
    cluster.hadal("dfsadmin -rollEdits").ok();
    cluster.dfs(&["-mkdir", "/lost-1", "/lost-2"]).ok();
    cluster.hadal("dfsadmin -rollEdits").ok();
    cluster.dfs(&["-mkdir", "/behind"]).ok();
    let in_use = cluster.namenode("nn1", &["-recover", "-force"]);
    in_use.refused(&["in use"]);
    cluster.kill_node("nn1");
    let intact = cluster.namenode("nn1", &["-recover", "-force"]).ok();
    assert_contains(&intact.stdout, &["nothing was changed"]);
    cluster.start_node("nn1");
    let all = cluster.ls("/");
    assert_eq!(all.lines().count(), 8, "{all}");
    cluster.kill_node("nn1");

    // A minority of the JournalNodes may have been lagging when the NameNode died.
    let finalized_segments = |id: &str| {
        let segments = find_files(&cluster.data(id), "edits_0");
        let names = segments.iter().map(|path| path.file_name().map(Into::into));
        let mut names: Vec<Option<OsString>> = names.collect();
        names.sort();
        names
    };
    eventually("all JournalNodes have the same segments", || {
        let all = JOURNALNODES.map(finalized_segments);
        let equal = all.iter().all(|it| *it == all[0] && it.len() >= 3);
        equal.then_some(()).ok_or_else(|| format!("{all:?}"))
    });
    // Remove the middle segment, which holds two edits, from every JournalNode.
    for id in JOURNALNODES {
        cluster.kill_node(id);
        let segments = find_files(&cluster.data(id), "edits_0");
        assert!(segments.len() >= 3, "{segments:?}");
        std::fs::remove_file(&segments[1]).expect("the segment is removed");
    }
    cluster.start_nodes(&JOURNALNODES);
    check_edits_viewer(&cluster);
    let declined = cluster.namenode("nn1", &["-recover", "-nonInteractive"]);
    declined.fails(1, &["gap in the edit log", "would drop edits", "-force"]);
    assert_contains(&declined.stderr, &JOURNALNODES);
    let recovered = cluster.namenode("nn1", &["-recover", "-force"]).ok();
    assert_contains(&recovered.stdout, &["were dropped"]);
    cluster.start_node("nn1");
    let kept = "/kept-0\n/kept-1\n/kept-2\n/kept-3\n/kept-4\n";
    assert_eq!(cluster.ls("/"), kept);
    cluster.dfs(&["-mkdir", "/new"]).ok();
    cluster.kill_node("nn1");
    cluster.start_node("nn1");
    assert_eq!(cluster.ls("/"), format!("{kept}/new\n"));
    let while_running = cluster.namenode("nn1", &["-recover"]);
    assert_contains(&while_running.stderr, &["in use"]);
    check_image_viewer(&cluster);
}

/// Checks that `oiv` displays a saved image, even under a different file name, and reports an error
/// for a file that is corrupt or not an image.
fn check_image_viewer(cluster: &TestCluster) {
    cluster.write_local("f", "thirteen byte");
    cluster.dfs(&["-put", "f", "/kept-0/f"]).ok();
    cluster.save_namespace();
    let images = find_files(&cluster.data("nn1"), "fsimage_");
    let image =
        std::fs::read(images.last().expect("an image was saved")).expect("the image is readable");
    cluster.write_local("image", &image);
    let xml = cluster.hadal("oiv -i image").ok().stdout;
    let parts = [
        "<fsimage>",
        "<name>kept-4</name>",
        "<name>new</name>",
        "<numBytes>13</numBytes>",
        "</fsimage>\n",
    ];
    assert_contains(&xml, &parts);
    let written = ["oiv", "-i", "image", "-o", "table", "-p", "Delimited"];
    assert_eq!(cluster.run(&written).ok().stdout, "");
    let table = std::fs::read_to_string(cluster.local("table")).expect("the table was written");
    let file = table.lines().find(|line| line.starts_with("/kept-0/f\t"));
    let file = file.expect("the table has a line for the file");
    assert_contains(file, &["\t1\t13\t"]);
    let counts = cluster.hadal("oiv -i image -p FileDistribution");
    let counts = counts.ok().stdout;
    assert_contains(&counts, &["totalFiles = 1\n"]);
    let mut corrupt = image;
    let middle = corrupt.len() / 2;
    corrupt[middle] ^= 1;
    cluster.write_local("rotten-image", corrupt);
    let rejected = cluster.hadal("oiv -i rotten-image");
    rejected.fails(1, &["rotten-image", "is unreadable: invalid"]);
    assert_eq!(rejected.stdout, "");
    let rejected = cluster.hadal("oiv -i table");
    rejected.fails(1, &["table", "invalid header"]);
}

/// Checks that `oev` displays every edit in a segment and reports where the first corruption is.
fn check_edits_viewer(cluster: &TestCluster) {
    let segments = find_files(&cluster.data("jn1"), "edits_0");
    let file = segments[0].display().to_string();
    let xml = cluster.run(&["oev", "-i", &file]).ok().stdout;
    assert!(
        xml.contains("<EDITS>") && xml.trim_end().ends_with("</EDITS>"),
        "{xml}"
    );
    for name in ["kept-0", "kept-4"] {
        assert!(xml.contains(&format!("<NAME>{name}</NAME>")), "{xml}");
    }
    let json = cluster.run(&["oev", "-i", &file, "-p", "JSON"]).ok().stdout;
    let opcodes: Vec<serde_json::Value> = json
        .lines()
        .map(|line| serde_json::from_str(line).expect("each line is valid JSON"))
        .collect();
    let mkdirs = opcodes.iter().filter(|edit| edit["OPCODE"] == "OP_MKDIR");
    assert_eq!(mkdirs.count(), 5, "{json}");
    let counts = cluster
        .run(&["oev", "-i", &file, "-p", "stats", "-o", "counts"])
        .ok();
    assert_eq!(counts.stdout, "");
    let counts =
        std::fs::read_to_string(cluster.local("counts")).expect("the counts file was written");
    assert_contains(&counts, &["OP_MKDIR"]);
    // Corrupt the payload of the first record.
    let mut bytes = std::fs::read(&segments[0]).expect("the segment is readable");
    bytes[4096 + 24] ^= 1;
    cluster.write_local("rotten", bytes);
    let corrupt = cluster.hadal("oev -i rotten");
    corrupt.fails(1, &["rotten", "txid 0", "checksum"]);
    let other = cluster.hadal("oev -i counts");
    other.fails(1, &["counts", "not an edit log segment"]);
}
