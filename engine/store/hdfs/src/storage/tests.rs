use std::fs;

use super::fence::FENCE;
use super::*;
use crate::testing::unpack;

#[test]
fn all_roles_agree_on_the_cluster() {
    let sample = unpack("b");
    let path = |name: &str| sample.path().join(name);
    let names = NameDirs::open(&[path("nn"), path("nn")]).unwrap();
    assert_eq!((names.dirs.len(), names.image_txid), (1, 300));
    let journals = JournalDir::open_all(&path("jn")).unwrap();
    assert_eq!(journals[0].namespace_id, names.namespace_id);
    assert_eq!(
        DataDir::open(&path("dn1")).unwrap().pools[0].id,
        names.block_pool_id
    );

    assert!(matches!(
        DataDir::open(&path("nn")),
        Err(Error::WrongRole { .. })
    ));
    assert!(matches!(
        DataDir::open(&path("typo")),
        Err(Error::NotFormatted { .. })
    ));
    assert!(matches!(
        DataDir::open_all(&[path("dn1"), path("dn2")]),
        Err(Error::Mismatch { .. })
    ));
}

#[test]
fn newest_image_of_any_directory_is_used() {
    let copies = [unpack("b"), unpack("b")];
    let roots = copies.each_ref().map(|copy| copy.path().join("nn"));
    let newest = "current/fsimage_0000000000000000300";
    fs::remove_file(roots[0].join(newest)).unwrap();
    assert_eq!(
        NameDirs::open(&roots).unwrap().images,
        [roots[1].join(newest)]
    );
}

#[test]
fn unfinished_upgrades_are_not_fenced() {
    for name in ["unfinalized", "rolling"] {
        let sample = unpack(name);
        for node in ["nn", "dn1"] {
            let root = sample.path().join(node);
            let error = Lock::acquire(&root).unwrap().fence().unwrap_err();
            assert!(error.to_string().contains("unfinished HDFS"), "{error}");
            assert!(!Version::read(&root).unwrap().is_fenced);
        }
    }
}

#[test]
fn lock_is_exclusive_and_leaves_no_trace() {
    let dir = tempfile::tempdir().unwrap();
    let lock = Lock::acquire(dir.path()).unwrap();
    assert!(matches!(
        Lock::acquire(dir.path()),
        Err(Error::Locked { .. })
    ));
    assert!(Lock::is_held(dir.path()).unwrap());
    drop(lock);
    assert!(!Lock::is_held(dir.path()).unwrap());
    assert!(list(dir.path(), "").unwrap().is_empty());
}

#[test]
fn interrupted_fence_can_be_completed_or_undone() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("current/VERSION");
    fs::create_dir(dir.path().join("current")).unwrap();
    let lock = Lock::acquire(dir.path()).unwrap();
    let text = "storageType=DATA_NODE\nclusterID=a\\:\\u00e9\ncTime=0\nlayoutVersion=-56\n";
    for original in [text.as_bytes(), text.trim_end().as_bytes()] {
        for remnant in [&FENCE[..0], &FENCE[..100], &[0; 50][..], FENCE] {
            fs::write(&path, [original, remnant].concat()).unwrap();
            lock.unfence().unwrap();
            assert_eq!(fs::read(&path).unwrap(), original);

            fs::write(&path, [original, remnant].concat()).unwrap();
            lock.fence().unwrap();
            assert_eq!(fs::read(&path).unwrap(), [original, FENCE].concat());
            let fenced = StorageDir::open(dir.path(), Role::DataNode).unwrap();
            assert!(fenced.is_fenced);
            assert_eq!(
                (fenced.cluster_id.as_str(), fenced.layout_version),
                ("a:é", -56)
            );
        }
    }
}

#[test]
fn finalized_fence_is_permanent_even_if_torn() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("current/VERSION");
    fs::create_dir(dir.path().join("current")).unwrap();
    let lock = Lock::acquire(dir.path()).unwrap();
    let original: &[u8] = b"cTime=0\n";
    let record: &[u8] = b"# The import was finalized. Never remove this fence.\n";
    for remnant in [&record[..1], &[0; 20][..], record] {
        fs::write(&path, [original, FENCE, remnant].concat()).unwrap();
        assert!(Version::read(dir.path()).unwrap().is_fenced);
        assert!(matches!(lock.unfence(), Err(Error::Finalized { .. })));
        assert!(matches!(lock.fence(), Err(Error::Finalized { .. })));
        lock.finalize().unwrap();
        assert_eq!(fs::read(&path).unwrap(), [original, FENCE, record].concat());
    }
}

/// A later release must recognize this fence, or it could not return the directory to HDFS.
#[test]
fn fence_text_is_stable() {
    let fenced = b"cTime=0

# Hadal has taken over this directory. Starting HDFS on it would destroy data.
layoutVersion=fenced by Hadal, see hadal import rollback
cTime=fenced by Hadal, see hadal import rollback
";
    assert_eq!(super::fence::strip_fence(fenced), b"cTime=0\n");
}
