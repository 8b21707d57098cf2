use super::*;
use hadal_env::{DiskBuf, LABEL_BYTES, Label};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::{FileExt, PermissionsExt, symlink};
use std::process::{Command, Stdio};
use tempfile::TempDir;

const MIB: usize = 1 << 20;

fn scratch() -> (TempDir, PathBuf) {
    let parent = tempfile::tempdir_in("/dev/shm").unwrap();
    let dir = parent.path().join("buffers");
    (parent, dir)
}

fn start(dir: &Path, node: &str) -> TmpfsBuffers {
    let mut buffers = TmpfsBuffers::new(vec![dir.into()]);
    buffers.allocate(dir, node, 4 * MIB).unwrap();
    buffers
}

fn label(owner: u128, byte: u8) -> Label {
    let content = [byte; LABEL_BYTES];
    Label { owner, content }
}

/// Drops a published buffer that is filled with the number of its owner.
fn leave(buffers: &TmpfsBuffers, owner: u8) {
    let mut buf = buffers.take(8192).unwrap();
    buf.as_mut().fill(owner);
    buf.publish(&label(owner.into(), 1));
}

#[test]
fn supply_is_bounded_and_a_clean_exit_leaves_nothing() {
    let (_parent, dir) = scratch();
    let buffers = start(&dir, "dn1");
    for (bytes, count) in [(1, 64), (MIB, 4), (200_000, 16), (2 * MIB, 2), (3 * MIB, 0)] {
        let mut all: Vec<_> = std::iter::from_fn(|| buffers.take(bytes)).collect();
        assert_eq!(all.len(), count);
        for buf in &mut all {
            buf.publish(&label(1, 1));
            buf.retract();
        }
    }
    buffers.close();
    assert!(buffers.take(1).is_none());
    assert!(files(&dir).unwrap().is_empty());
}

#[test]
fn only_used_slabs_move_to_huge_pages_and_their_buffers_still_reach_the_file() {
    let (_parent, dir) = scratch();
    let buffers = start(&dir, "dn1");
    let (arena, mut done) = (buffers.arena.as_ref().unwrap(), BTreeSet::new());
    arena.collapse(&mut done);
    assert!(done.is_empty());
    let mut buf = buffers.take(MIB).unwrap();
    buf.as_mut().fill(7);
    arena.collapse(&mut done);
    assert!(!done.contains(&1));
    buf.as_mut()[MIB / 2..].fill(8);
    let (mut stored, offset) = (vec![0; MIB], format::buffer_offset(0) as u64);
    arena.file.read_exact_at(&mut stored, offset).unwrap();
    assert!(stored == [[7; MIB / 2], [8; MIB / 2]].concat());
}

#[test]
fn dropped_buffer_is_a_leftover_only_to_its_own_process() {
    let (_parent, dir) = scratch();
    let buffers = start(&dir, "dn1");
    leave(&buffers, 7);
    buffers.close();
    assert_eq!(TmpfsBuffers::live_in(&dir).unwrap()[0].node, "dn1");
    assert!(start(&dir, "dn1").leftovers(7).is_empty());
    assert!(buffers.leftovers(8).is_empty());
    let leftover = buffers.leftovers(7).remove(0);
    buffers.discard(leftover.key);
    assert!(buffers.leftovers(7).is_empty());
    assert_eq!(leftover.bytes, vec![7; 8192]);
    drop(leftover);
    assert_eq!(buffers.used_bytes(), 0);
}

#[test]
fn leftovers_are_replaced_up_to_a_limit_and_survive_a_crash() {
    let (_parent, dir) = scratch();
    let buffers = start(&dir, "dn1");
    for (failed_disk, free) in [(1, 64), (2, 0)] {
        (0..64).for_each(|_| leave(&buffers, failed_disk));
        let taken: Vec<_> = std::iter::from_fn(|| buffers.take(1)).collect();
        assert_eq!(taken.len(), free);
    }
    buffers.unlock();
    let leftovers = TmpfsBuffers::new(vec![dir]).leftovers(2);
    assert_eq!(leftovers.len(), 64);
    assert!(leftovers.iter().all(|it| it.bytes == vec![2; 8192]));
}

#[test]
fn orphan_shrinks_and_disappears_with_its_last_leftover() {
    let (_parent, dir) = scratch();
    let dead = start(&dir, "dn1");
    leave(&dead, 1);
    leave(&dead, 2);
    dead.unlock();
    let file = files(&dir).unwrap().remove(0);
    let allocated = file.metadata().unwrap().blocks();
    for owner in [1, 2] {
        let next = TmpfsBuffers::new(vec![dir.clone(), dir.clone()]);
        assert_eq!(next.owners().unwrap(), (owner..=2).collect());
        assert!(file.metadata().unwrap().blocks() < allocated);
        let [leftover] = next.leftovers(owner).try_into().unwrap();
        assert_eq!(leftover.bytes, vec![owner as u8; 8192]);
        next.discard(leftover.key);
    }
    assert!(!file.exists());
}

#[test]
fn each_node_keeps_only_its_newest_orphans() {
    let (_parent, dir) = scratch();
    for owner in 0..=5 {
        let dead = start(&dir, if owner == 0 { "dn1.other" } else { "dn1" });
        leave(&dead, owner);
        dead.unlock();
    }
    assert_eq!(start(&dir, "dn1").owners().unwrap(), [0, 2, 3, 4, 5].into());
}

#[test]
fn unsafe_directory_is_refused_but_its_leftovers_are_read() {
    let (parent, dir) = scratch();
    let dead = start(&dir, "dn1");
    leave(&dead, 1);
    dead.unlock();
    let mut next = TmpfsBuffers::new(vec![dir.clone()]);
    symlink(&dir, parent.path().join("link")).unwrap();
    for (path, mode) in [(&parent.path().join("link/"), 0o700), (&dir, 0o750)] {
        fs::set_permissions(&dir, fs::Permissions::from_mode(mode)).unwrap();
        let refused = next.allocate(path, "dn1", 4 * MIB);
        assert!(matches!(refused, Err(WriteBufferError::NotPrivate(_))));
    }
    assert!(next.take(1).is_none());
    assert_eq!(next.leftovers(1).len(), 1);
    let linked = TmpfsBuffers::new(vec![parent.path().join("link/")]);
    assert!(linked.leftovers(1).is_empty());
}

#[test]
fn unknown_version_is_reported_and_kept() {
    let (_parent, dir) = scratch();
    let dead = start(&dir, "dn1");
    dead.unlock();
    dead.arena.unwrap().file.write_all_at(b"2", 7).unwrap();
    let error = start(&dir, "dn1").owners().unwrap_err().to_string();
    assert!(error.contains("format is unknown"), "{error}");
    assert_eq!(files(&dir).unwrap().len(), 2);

    let readable = start(&dir, "dn2");
    leave(&readable, 2);
    readable.unlock();
    let next = TmpfsBuffers::new(vec![dir]);
    assert_eq!(next.skip_unreadable().len(), 1);
    assert_eq!(next.leftovers(2).len(), 1);
}

/// Ways to lose a file of write buffers.
const LOSSES: [fn(&Path); 7] = [
    |file| fs::remove_file(file).unwrap(),
    |file| fs::remove_dir_all(file.parent().unwrap()).unwrap(),
    |file| {
        let dir = file.parent().unwrap();
        fs::rename(dir, dir.with_extension("moved")).unwrap();
    },
    |file| {
        fs::copy(file, file.with_extension("copy")).unwrap();
        fs::rename(file.with_extension("copy"), file).unwrap();
    },
    |file| writable(file).set_len(0).unwrap(),
    |file| writable(file).set_len(4 * MIB as u64).unwrap(),
    |file| writable(file).write_all_at(&[0; 4096], 0).unwrap(),
];

fn writable(path: &Path) -> fs::File {
    fs::File::options().write(true).open(path).unwrap()
}

#[test]
fn lost_file_is_noticed() {
    for lose in LOSSES {
        let (_parent, dir) = scratch();
        let buffers = start(&dir, "dn1");
        let arena = buffers.arena.as_ref().unwrap();
        buffers.claim(1).unwrap();
        assert!(arena.check().is_ok() && buffers.is_active());
        lose(&arena.path);
        assert!(arena.check().is_err());
        assert!(!buffers.is_intact() && !buffers.is_active());
        assert!(buffers.take(1).is_none() && buffers.claim(2).is_none());
        assert!(files(&dir).unwrap().is_empty());
    }
}

#[test]
fn claims_are_lost_with_the_buffers() {
    for lose in LOSSES {
        let (_parent, dir) = scratch();
        let dead = start(&dir, "dn1");
        let nonce = dead.claim(1).unwrap();
        dead.unlock();
        let next = TmpfsBuffers::new(vec![dir]);
        assert_eq!(next.claims(1), [nonce]);
        lose(&dead.arena.unwrap().path);
        assert!(next.claims(1).is_empty());
    }
}

#[test]
fn claims_keep_an_empty_file_until_they_are_released() {
    let (_parent, dir) = scratch();
    let dead = start(&dir, "dn1");
    let claims = [1, u128::MAX].map(|owner| (owner, dead.claim(owner).unwrap()));
    dead.close();
    dead.unlock();
    let next = TmpfsBuffers::new(Vec::new());
    assert!(next.claims(1).is_empty());
    next.search_also(dead.location().unwrap());
    for (owner, nonce) in claims {
        assert!(next.owners().unwrap().is_empty());
        assert_eq!(next.claims(owner), [nonce]);
        next.release(owner, nonce);
        assert!(next.claims(owner).is_empty());
    }
    assert!(files(&dir).unwrap().is_empty());

    for _ in 0..2 * ORPHANS_MAX {
        let dead = start(&dir, "dn1");
        dead.claim(1).unwrap();
        dead.unlock();
    }
    assert_eq!(start(&dir, "dn1").claims(1).len(), ORPHANS_MAX);
}

#[test]
fn claim_encoding_is_stable() {
    let (_parent, dir) = scratch();
    let buffers = start(&dir, "dn1");
    let nonce = buffers.claim(2 << 64 | 1).unwrap();
    let path = &buffers.arena.as_ref().unwrap().path;
    let words = [path.metadata().unwrap().ino(), 6 << 20, nonce, 1, 2, 0];
    let expected = words.map(u64::to_le_bytes);
    assert_eq!(&fs::read(path).unwrap()[8..56], expected.as_flattened());
}

/// The test reruns itself in a subprocess that publishes in a loop.
#[test]
fn sigkill_leaves_a_whole_label_and_its_bytes() {
    const DIR: &str = "WRITE_BUFFER_TEST_DIR";
    let part = |round: u8| usize::from(round % 2) * 64..usize::from(round % 2 + 1) * 64;
    if let Some(dir) = std::env::var_os(DIR) {
        let mut buf = start(Path::new(&dir), "dn1").take(1).unwrap();
        std::thread::spawn(move || {
            for (count, round) in (0..=u8::MAX).cycle().enumerate() {
                buf.range_mut(part(round)).fill(round);
                buf.publish(&label(u128::from(round) + 1, round));
                if count == 1000 {
                    println!("publishing");
                }
            }
        });
        // Ends the subprocess if the test dies.
        return drop(io::stdin().read_line(&mut String::new()));
    }
    let (_parent, dir) = scratch();
    let this = "write_buffers::tests::sigkill_leaves_a_whole_label_and_its_bytes";
    for _ in 0..20 {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["--exact", this, "--nocapture"])
            .env(DIR, &dir);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let has_started = lines.any(|line| line.unwrap().ends_with("publishing"));
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(has_started);
        let next = TmpfsBuffers::new(vec![dir.clone()]);
        let owner = next.owners().unwrap().pop_first().unwrap();
        let [leftover] = next.leftovers(owner).try_into().unwrap();
        let round = (owner - 1) as u8;
        assert_eq!(leftover.label, label(owner, round));
        assert_eq!(leftover.bytes[part(round)], [round; 64]);
        next.discard(leftover.key);
    }
}

/// The next release replays what this one leaves behind, so these bytes must never change. They
/// were derived from the format description.
#[test]
fn buffer_file_encoding_is_stable() {
    let (_parent, dir) = scratch();
    let dead = start(&dir, "dn1");
    let _unpublished = dead.take(1).unwrap();
    let mut buf = dead.take(8192).unwrap();
    buf.as_mut().fill(7);
    buf.publish(&label(0x0102, 3));
    buf.publish(&label(0x0405, 6));
    dead.unlock();

    let mut expected = vec![0; 6 * MIB];
    expected[..8].copy_from_slice(b"HADALWB1");
    let record = &mut expected[4096 + 256..];
    record[..10].copy_from_slice(&[2, 0, 0, 0, 0, 0x20, 0, 0, 2, 1]);
    record[24..104].fill(3);
    record[104..106].copy_from_slice(&[5, 4]);
    record[120..200].fill(6);
    expected[2 * MIB + (64 << 10)..][..8192].fill(7);
    let [file] = files(&dir).unwrap().try_into().unwrap();
    assert_eq!(file.extension().unwrap(), "buffers");
    assert!(fs::read(file).unwrap() == expected);

    let next = TmpfsBuffers::new(vec![dir]);
    let [leftover] = next.leftovers(0x0405).try_into().unwrap();
    assert_eq!(leftover.label, label(0x0405, 6));
    assert_eq!(leftover.bytes, vec![7; 8192]);
}
