//! Tests which directories object calls create, list and remove.

use crate::acls::{acl_of, modify};
use crate::buckets::keys;
use crate::datanode::{BLOCK, assert_replays};
use crate::hidden_names::bob;
use crate::metadata::metadata;
use crate::quotas::{name_quota, set_policy};
use crate::staging::{
    Upload, create_bucket, create_upload, delete_object, publish, put, put_directory, stage, write,
};
use crate::support::{World, chmod, chown, config, reload};
use crate::zones::make_zone;
use hadal_namesystem::NamesystemConfig;
use hadal_proto::client::Request;
use hadal_proto::staging::Condition;
use hadal_proto::{FaultClass, encode_versioned};
use hadal_types::FormatVersion;

const V8: FormatVersion = FormatVersion::V8;
const V9: FormatVersion = FormatVersion::V9;

fn world_on(format_version: FormatVersion) -> World {
    World::with(NamesystemConfig {
        format_version,
        ..config()
    })
}

fn remove(world: &mut World, path: &str) {
    world.ok(delete_object(path, Condition::Any));
}

#[test]
fn no_sequence_of_object_calls_removes_a_directory_with_attributes() {
    let attributes: [fn(&mut World); 10] = [
        |it| drop(it.ok(chmod("/d", 0o700))),
        |it| drop(it.ok(chmod("/d", 0o1755))),
        |it| drop(it.ok(chown("/d", "", "payroll"))),
        |it| drop(it.ok(modify("/d", "user:eve:---"))),
        |it| drop(it.ok(modify("/d", "default:other::---"))),
        |it| drop(it.ok(name_quota("/d", 9))),
        |it| drop(it.ok(set_policy("/d", "COLD"))),
        |it| drop(it.ok(crate::xattrs::set("/d", "user.a", ""))),
        |it| drop(it.ok(Request::AllowSnapshot { path: "/d".into() })),
        |it| make_zone(it, "/d", "k"),
    ];
    for format in [V8, V9] {
        for (index, set) in attributes.iter().enumerate() {
            let world = &mut world_on(format);
            world.mkdirs("/d");
            set(world);
            let inode = world.stat("/d").unwrap().inode;
            let (mut rng, mut has_marker, mut has_file) = (test_support::Rng::new(1), false, true);
            put(world, "/d/e/f");
            for _ in 0..100 {
                let exists = rng.chance(1, 2);
                if rng.chance(1, 2) {
                    has_marker = exists;
                    match exists {
                        true => drop(world.ok(put_directory("/d"))),
                        false => remove(world, "/d/"),
                    }
                } else {
                    has_file = exists;
                    match exists {
                        true => put(world, "/d/e/f"),
                        false => remove(world, "/d/e/f"),
                    }
                }
                assert_eq!(world.stat("/d").map(|it| it.inode), Some(inode), "{index}");
                let is_listed = keys(world, "/", "", "/").unwrap() == "d/";
                assert_eq!(is_listed, has_marker || has_file, "{index}");
            }
            assert_replays(world);
            assert_eq!(reload(&world.ns).view().digest(), world.ns.view().digest());
            for (_, edit) in &world.journal {
                // This panics if the format cannot represent the edit.
                let _ = encode_versioned(edit, format);
            }
        }
    }
}

#[test]
fn table_from_a_file_system_client_can_be_dropped() {
    for (format, change) in [
        (V9, None),
        (V8, None),
        (V8, Some(chmod("/b/t/data", 0o775))),
        (V8, Some(chown("/b/t", "bob", ""))),
        (V8, Some(name_quota("/b/t/empty", 9))),
        (V8, Some(chmod("/b", 0o1777))),
    ] {
        let world = &mut world_on(format);
        world.mkdirs("/b/t/empty");
        world.touch("/b/t/data/f");
        create_bucket(world, "data", "/b");
        let is_kept = change.map(|it| world.ok(it)).is_some();
        assert_eq!(keys(world, "/b", "", "").unwrap(), "t/data/f t/empty/");
        remove(world, "/b/t/empty");
        remove(world, "/b/t/data/f");
        for delimiter in ["", "/"] {
            assert_eq!(keys(world, "/b", "", delimiter).unwrap(), "");
        }
        assert_eq!(world.stat("/b/t").is_some(), is_kept);
        world.ok(Request::DeleteBucket {
            name: "data".into(),
            only_name: false,
        });
        world.mkdirs("/b/t/data");
        assert_eq!(keys(world, "/b", "", "").unwrap(), "t/data/");
    }
}

#[test]
fn zone_with_only_its_trash_counts_as_empty() {
    let world = &mut World::new();
    make_zone(world, "/z", "k");
    world.mkdirs("/z/.Trash");
    assert_eq!(keys(world, "/", "", "").unwrap(), "z/");
    put(world, "/z/f");
    remove(world, "/z/f");
    assert_eq!(keys(world, "/", "", "/").unwrap(), "");
    assert_eq!(world.names("/z"), [".Trash"]);
}

#[test]
fn new_directories_get_what_mkdir_gives() {
    for change in [
        chmod("/", 0o1777),
        chmod("/", 0o700),
        modify("/", "user:ann:rwx"),
        modify("/", "default:user:ann:rwx,default:other::---"),
    ] {
        for (format, umask) in [(V9, 0o022), (V8, 0o022), (V8, 0o002), (V8, 0o076)] {
            let world = &mut world_on(format);
            world.ok(change.clone());
            world.ok(Request::Mkdirs {
                path: "/mkdir/d".into(),
                permission: 0o777 & !umask,
                create_parent: true,
                unmasked: Some(0o777),
            });
            let masked = |mut request| {
                if let Request::Publish { destination, .. }
                | Request::PutDirectory { destination, .. }
                | Request::CreateUpload { destination, .. } = &mut request
                {
                    destination.umask = Some(umask);
                }
                request
            };
            let file = write(world, &mut [], stage("/put/d/f"), &[]);
            world.ok(masked(publish("/put/d/f", file, Condition::Any)));
            world.ok(masked(put_directory("/marker/d")));
            let created = world.ok(masked(create_upload("/parts/d/f", BLOCK)));
            let upload = Upload::created("/parts/d/f", created);
            upload.add(world, &mut [], 1, &[]);
            world.ok(upload.complete(&[1], |_| {}));

            for below in ["", "/d"] {
                let found = ["/mkdir", "/put", "/marker", "/parts"].map(|top| {
                    let path = format!("{top}{below}");
                    (world.stat(&path).unwrap().permission, acl_of(world, &path))
                });
                assert!(found.iter().all(|it| *it == found[0]), "{found:?}");
            }
            for path in ["/put/d/f", "/marker/d/", "/parts/d/f"].map(String::from) {
                let condition = Condition::Any;
                world.ok(Request::DeleteObject {
                    path,
                    condition,
                    umask,
                });
            }
            assert_eq!(world.names("/"), ["mkdir"]);
        }
    }
}

#[test]
fn marker_cleanup_keeps_a_users_directory_in_a_shared_parent() {
    for format in [V8, V9] {
        let world = &mut world_on(format);
        world.mkdirs("/d");
        world.ok(chown("/d", "bob", ""));
        world.ok(chmod("/", 0o1777));
        put(world, "/d/f");
        for request in [
            put_directory("/d"),
            delete_object("/d/", Condition::Any),
            delete_object("/d/f", Condition::Any),
        ] {
            world.call_as(&bob(), 2, request).unwrap();
        }
        assert_eq!(world.names("/"), ["d"]);
        assert_eq!(keys(world, "/", "", "/").unwrap(), "");
    }
}

#[test]
fn deleting_another_users_marker_keeps_the_directory() {
    let world = &mut world_on(V8);
    world.ok(put_directory("/d"));
    world.ok(chown("/d", "bob", ""));
    remove(world, "/d/");
    assert_eq!(world.names("/"), ["d"]);
    assert_eq!(keys(world, "/", "", "/").unwrap(), "");
}

#[test]
fn another_users_shared_marker_is_removed_in_either_order() {
    for format in [V8, V9] {
        for order in [["/d/e/", "/d/"], ["/d/", "/d/e/"]] {
            let world = &mut world_on(format);
            world.ok(chmod("/", 0o777));
            for mut request in ["/d", "/d/e"].map(put_directory) {
                if let Request::PutDirectory { destination, .. } = &mut request {
                    destination.umask = Some(0);
                }
                world.call_as(&bob(), 2, request).unwrap();
            }
            for path in order {
                world.ok(Request::DeleteObject {
                    path: path.into(),
                    condition: Condition::Any,
                    umask: 0,
                });
            }
            assert!(world.stat("/d").is_none(), "{format:?}, {order:?}");
        }
    }
}

#[test]
fn putting_another_users_directory_succeeds_only_as_a_mkdir_and_changes_nothing() {
    let denied = Err(FaultClass::AccessDenied);
    let world = &mut world_on(V8);
    for path in ["/d/e", "/sticky", "/private/e"] {
        world.mkdirs(path);
    }
    world.ok(chmod("/sticky", 0o1777));
    world.ok(chmod("/private", 0o700));
    world.ok(put_directory("/retained"));
    world.ok(name_quota("/retained", 9));
    remove(world, "/retained/");
    let edits = world.journal.len();
    for (path, names, condition, expected) in [
        ("/d", &[][..], Condition::Any, Ok(())),
        ("/d/e", &["content-type"], Condition::Any, Ok(())),
        ("/sticky", &["content-type"], Condition::Any, Ok(())),
        ("/sticky", &["x-amz-meta-a"], Condition::Any, denied),
        ("/d", &["x-amz-meta-a"], Condition::Any, denied),
        ("/d", &[], Condition::Absent, denied),
        ("/d/new", &[], Condition::Any, denied),
        ("/private/e", &[], Condition::Any, denied),
        ("/retained", &[], Condition::Any, denied),
    ] {
        let mut request = put_directory(path);
        if let Request::PutDirectory {
            destination,
            headers,
            ..
        } = &mut request
        {
            destination.condition = condition;
            *headers = metadata(None, names).headers;
        }
        let outcome = world.call_as(&bob(), 2, request);
        assert_eq!(outcome.map(drop).map_err(|it| it.class), expected, "{path}");
    }
    assert_eq!(world.journal.len(), edits);
}
