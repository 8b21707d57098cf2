//! Tests for behavior that Hadoop clients depend on. The expected values come from HDFS 3.5.0.

use crate::datanode::{
    BLOCK, NO, YES, add, append, cluster, expect_block, locate, open_replicated, written,
};
use crate::rules::tree;
use crate::support::{
    World, check_access, chmod, config, create, delete, info, list, locations, mkdirs, move_to,
    reload, rename, root, trash,
};
use hadal_namesystem::{Allowed, Caller, NamesystemConfig, ProxyUser};
use hadal_proto::client::{
    AclEntry, AclKind, HadoopProtocol, Listing, ListingCursor, Login, PathListing, ProxiedClient,
    ProxiedUser, QuotaChange, Request, Response,
};
use hadal_proto::{FaultClass, JavaException, admin, inode_path};
use test_support::Rng;

fn bob() -> Caller {
    Caller::user("bob", &["users"])
}

fn fault_class_as_bob(world: &mut World, request: Request) -> Option<FaultClass> {
    let outcome = world.call_as(&bob(), 2, request);
    outcome.err().map(|fault| fault.class)
}

#[test]
fn repeated_and_trailing_slashes_are_ignored() {
    let mut world = tree();
    let file = world.stat("/d/f");
    for path in ["/d/f/", "//d//f", "/d/f//", "/.reserved/raw/d/f"] {
        assert_eq!(world.stat(path), file, "{path}");
    }
    assert_eq!(world.names("/d/"), ["e", "f"]);
    world.mkdirs("/new/");
    assert_eq!(world.ok(move_to("/g/", "/new/")), YES);
    assert_eq!(world.ok(delete("//new//g/", false)), YES);
}

/// Uses multi-byte names to catch bugs in code that computes offsets into the path.
#[test]
fn extra_slashes_never_change_the_response() {
    const NAMES: [&str; 9] = [
        "a",
        "é",
        "日本",
        "😀",
        "..",
        ".reserved",
        "raw",
        ".inodes",
        ".snapshot",
    ];
    let mut rng = Rng::new(1);
    let mut world = World::new();
    for _ in 0..3_000 {
        let (mut path, mut with_slashes) = (String::new(), String::new());
        for _ in 0..=rng.below(4) {
            let name = *rng.one_of(&NAMES);
            path.extend(["/", name]);
            with_slashes.extend([*rng.one_of(&["/", "/", "//"]), name]);
        }
        with_slashes += *rng.one_of(&["", "/", "//"]);
        // Some of these names are invalid, so ignore errors.
        world.call(mkdirs(&path)).ok();
        for request in [info, locations, |path: &str| list(path, "", 10)] {
            let expected = world.call(request(&path)).map_err(|fault| fault.class);
            let found = world
                .call(request(&with_slashes))
                .map_err(|fault| fault.class);
            assert_eq!(found, expected, "{with_slashes}");
        }
    }
}

#[test]
fn an_inode_number_does_not_reveal_names_in_a_private_directory() {
    let mut world = tree();
    world.mkdirs("/d/secret");
    world.ok(chmod("/d", 0o700));
    let path = inode_path(world.stat("/d/secret").unwrap().inode);
    for request in [
        info(&path),
        locations(&path),
        list(&path, "", 10),
        create(&path),
    ] {
        let fault = world.call_as(&bob(), 2, request).unwrap_err();
        assert!(!fault.message.contains("secret"), "{fault}");
    }
}

#[test]
fn invalid_name_is_rejected_by_create_and_not_found_by_lookups() {
    let mut world = tree();
    let long_name = format!("/{}", "x".repeat(256));
    for (path, exception) in [
        ("/a:b", JavaException::InvalidPath),
        ("/d/../g", JavaException::InvalidPath),
        ("/d/./f", JavaException::InvalidPath),
        ("/d/.snapshot", JavaException::HadoopIllegalArgument),
        (&long_name, JavaException::PathComponentTooLong),
        (&"/a".repeat(1001), JavaException::Io),
    ] {
        assert_eq!(world.stat(path), None, "{path}");
        assert_eq!(world.ok(delete(path, true)), NO, "{path}");
        for request in [mkdirs(path), create(path), move_to("/g", path)] {
            let fault = world.call(request).unwrap_err();
            assert_eq!(fault.exception, Some(exception), "{path}: {fault}");
        }
    }
}

#[test]
fn error_for_a_path_below_a_file_depends_on_caller_and_operation() {
    let mut world = tree();
    assert_eq!(
        world.stat("/g/x"),
        None,
        "the superuser must see the path as missing"
    );
    let read = world.call_as(&bob(), 2, info("/g/x")).unwrap_err();
    assert_eq!(read.exception, Some(JavaException::AccessControl));
    let created = world.call(mkdirs("/g/x")).unwrap_err();
    let created = (created.class, created.exception);
    assert_eq!(created, (FaultClass::ParentNotDirectory, None));
}

#[test]
fn the_reserved_directory_can_be_listed_but_not_changed() {
    let mut world = tree();
    assert!(world.stat("/.reserved").unwrap().is_dir);
    assert_eq!(world.names("/.reserved"), [".inodes", "raw"]);
    assert_eq!(world.names("/.reserved/raw"), world.names("/"));
    let below = inode_path(world.stat("/d/e").unwrap().inode);
    assert_eq!(world.stat(&format!("{below}/..")), world.stat("/d"));
    for request in [
        delete("/.reserved", true),
        create("/.reserved"),
        create("/.reserved/other"),
        move_to("/g", "/.reserved"),
    ] {
        let fault = world.call(request).unwrap_err();
        assert_eq!(fault.exception, Some(JavaException::InvalidPath), "{fault}");
    }
    world.ok(chmod("/d", 0o777));
    assert_eq!(
        fault_class_as_bob(&mut world, info("/.reserved/raw/d")),
        None
    );
    let raw = fault_class_as_bob(&mut world, mkdirs("/.reserved/raw/d/x"));
    assert_eq!(raw, Some(FaultClass::AccessDenied));
}

#[test]
fn root_has_an_empty_read_only_snapshot_directory() {
    let mut world = tree();
    assert!(world.stat("/.snapshot").unwrap().is_dir);
    assert!(world.names("/.snapshot").is_empty());
    let fault = world.call(move_to("/g", "/.snapshot/g")).unwrap_err();
    assert_eq!(fault.exception, Some(JavaException::SnapshotAccessControl));
}

#[test]
fn original_rename_moves_into_directories_and_returns_false_on_failure() {
    for (from, to, expected_path) in [
        ("/g", "/h", Some("/h")),
        ("/g", "/d", Some("/d/g")),
        ("/d", "/empty", Some("/empty/d")),
        ("/g", "/g", Some("/g")),
        ("/g", "/", Some("/g")),
        ("/missing", "/missing", None),
        ("/", "/d", None),
        ("/g", "/d/f", None),
        ("/g", "/no/parent", None),
        ("/d", "/d", None),
        ("/d", "/d/e", None),
    ] {
        let mut world = tree();
        let (before, moved) = (world.ns.applied(), world.stat(from));
        let answer = world.ok(move_to(from, to));
        assert_eq!(answer == YES, expected_path.is_some(), "{from} to {to}");
        let now = world.stat(expected_path.unwrap_or(from));
        assert_eq!(now.map(|it| it.inode), moved.map(|it| it.inode));
        assert!(
            world.ns.applied() <= before.next(),
            "a move must write at most one edit"
        );
    }
}

#[test]
fn retried_move_leaves_a_recreated_source_alone() {
    let mut world = tree();
    let first = world.send(&root(), 9, 1, move_to("/g", "/empty"));
    world.touch("/g");
    let retried = world.send(&root(), 9, 1, move_to("/g", "/empty"));
    assert_eq!(world.answer(first), world.answer(retried));
    assert!(world.stat("/g").is_some());
}

/// Guarantee: moving a file to the trash requires the same permissions as deleting it.
#[test]
fn move_to_trash_requires_delete_permissions() {
    // With many directories, the permission check requires a walk.
    for directories in [0, 50] {
        let mut world = World::new();
        world.ok(chmod("/", 0o777));
        for number in 0..directories {
            let path = format!("/mine/{number}");
            world.call_as(&bob(), 2, mkdirs(&path)).unwrap();
        }
        world.call_as(&bob(), 2, mkdirs("/mine")).unwrap();
        world.mkdirs("/mine/theirs/private");
        let denied = fault_class_as_bob(&mut world, trash("/mine", "/trash"));
        assert_eq!(denied, Some(FaultClass::AccessDenied));
        world.ok(chmod("/mine/theirs", 0o777));
        assert_eq!(
            fault_class_as_bob(&mut world, trash("/mine", "/trash")),
            None
        );
        assert!(world.stat("/trash/theirs/private").is_some());
    }
}

#[test]
fn move_to_trash_detects_changes_during_its_walk() {
    let mut world = World::new();
    world.ok(chmod("/", 0o777));
    for number in 0..50 {
        let path = format!("/mine/{number}");
        world.call_as(&bob(), 2, mkdirs(&path)).unwrap();
    }
    world.walks = Some(Vec::new());
    let ticket = world.send(&bob(), 3, 1, trash("/mine", "/trash"));
    world.mkdirs("/mine/7/theirs/private");
    world.finish_walks();
    let fault = world.answer(ticket).unwrap().unwrap_err();
    assert_eq!(fault.class, FaultClass::AccessDenied);
}

#[test]
fn checking_access_changes_nothing_and_works_in_safe_mode() {
    let mut world = tree();
    world.ok(chmod("/g", 0o703));
    world.safe_mode(admin::SafeModeAction::Enter);
    let before = world.ns.applied();
    for access in 0..8 {
        let denied = fault_class_as_bob(&mut world, check_access("/g", access));
        assert_eq!(denied.is_some(), access & 4 != 0, "access {access}");
    }
    assert_eq!(world.ns.applied(), before);
}

#[test]
fn safe_mode_error_names_the_operation_and_path() {
    let mut world = tree();
    world.safe_mode(admin::SafeModeAction::Enter);
    let (_, message) = world.fails(delete("/g", false));
    let first = message.lines().next();
    assert_eq!(first, Some("Cannot delete /g. Name node is in safe mode."));
}

/// Guarantee: a listing with locations includes the blocks of every file it shows, but no block
/// tokens.
#[test]
fn located_listing_includes_blocks_of_unreadable_files() {
    let (mut world, mut nodes) = cluster();
    let (_, blocks) = written(&mut world, &mut nodes, "/d/private", &[BLOCK, 7]);
    world.ok(chmod("/d/private", 0o600));
    let request = Request::GetListing {
        path: "/d".into(),
        start_after: String::new(),
        limit: 0,
        locations: true,
    };
    let answer = world.call_as(&bob(), 2, request).unwrap();
    let file = answer.located_files().next().unwrap();
    let found: Vec<_> = file.blocks.iter().map(|it| it.block).collect();
    assert_eq!(found, blocks);
    assert!(file.blocks.iter().all(|it| it.locations.len() == 3));
    assert!(!file.is_readable, "the blocks must not get tokens");
    let open = Request::GetLocatedFileInfo {
        path: "/d/private".into(),
        for_reading: true,
        reader_host: None,
    };
    let denied = fault_class_as_bob(&mut world, open);
    assert_eq!(denied, Some(FaultClass::AccessDenied));
}

#[test]
fn locating_a_range_of_an_open_file_returns_only_overlapping_blocks() {
    let (mut world, mut nodes) = cluster();
    let (inode, blocks) = written(&mut world, &mut nodes, "/f", &[BLOCK; 3]);
    world.ok(append("/f", true));
    let finished = locate(&mut world, "/f", 0, 1).tail.unwrap();
    assert!(
        !finished.under_construction,
        "the append must not reopen a block"
    );
    let open = expect_block(world.ok(add("/f", inode, blocks.last().copied()))).block;
    for (offset, length, expected) in [
        (0, 0, &blocks[..1]),
        (0, BLOCK, &blocks[..1]),
        (BLOCK - 1, 2, &blocks[..2]),
        (3 * BLOCK + 5, 1, &[open][..]),
    ] {
        let file = locate(&mut world, "/f", offset, length);
        let found: Vec<_> = file.blocks.iter().map(|it| it.block).collect();
        assert_eq!(found, expected, "{length} bytes at {offset}");
        let last = file.last_block().unwrap();
        assert_eq!((last.block, last.under_construction), (open, true));
    }
}

#[test]
fn pipeline_keeps_remaining_nodes_if_no_replacement_exists() {
    let (mut world, _nodes) = cluster();
    let inode = open_replicated(&mut world, "/f");
    let located = expect_block(world.ok(add("/f", inode, None)));
    let (failed, remaining) = located.locations.split_first().unwrap();
    let answer = world.ok(Request::GetAdditionalDatanode {
        path: "/f".into(),
        inode,
        block: located.block,
        existing: remaining.to_vec(),
        exclude: vec![failed.datanode],
        count: 1,
        waited_ms: Some(0),
    });
    assert_eq!(expect_block(answer).locations, remaining);
}

#[test]
fn a_batched_listing_pages_through_its_paths_and_reports_each_error() {
    let mut world = World::with(NamesystemConfig {
        listing_limit: 4,
        ..config()
    });
    for path in ["/a/1", "/a/2", "/a/3", "/a/4", "/a/5", "/b", "/c/1", "/c/2"] {
        world.mkdirs(path);
    }
    let paths = ["/a", "/missing", "/b", "/c"].map(String::from).to_vec();
    let (mut next, mut found) = (Some(ListingCursor::default()), Vec::new());
    while let Some(from) = next {
        let first = from.path;
        let request = Request::GetBatchedListing {
            paths: paths.clone(),
            from,
            locations: false,
        };
        let Response::BatchedListing {
            listings,
            next: cursor,
        } = world.ok(request)
        else {
            panic!("expected a batched listing");
        };
        for (listing, index) in listings.into_iter().zip(first..) {
            match listing {
                PathListing::Listed { listing } => {
                    let names = listing.entries.into_iter().map(|entry| entry.name);
                    found.extend(names.map(|name| format!("{index}/{name}")));
                }
                PathListing::Failed { fault } => found.push(format!("{index}: {fault}")),
            }
        }
        next = cursor;
    }
    let missing = "1: Path /missing does not exist";
    assert_eq!(
        found,
        ["0/1", "0/2", "0/3", "0/4", "0/5", missing, "3/1", "3/2"]
    );
}

#[test]
fn listing_distinguishes_a_file_from_a_directory_with_a_same_named_child() {
    let mut world = World::new();
    world.touch("/x/x");
    for (path, expected) in [("/x", false), ("/x/x", true)] {
        let Listing { is_file, .. } = world.listing(list(path, "", 0));
        assert_eq!(is_file, expected, "{path}");
    }
}

#[test]
fn non_ascii_names_are_listed_first() {
    let mut world = World::new();
    for name in ["z", "é", "aé", "ab", "a", "😀"] {
        world.mkdirs(&format!("/{name}"));
    }
    let expected = ["é", "😀", "a", "aé", "ab", "z"];
    assert_eq!(world.names("/"), expected);
    assert_eq!(world.listing(list("/", "😀", 1)).entries[0].name, "a");
    let mut loaded = World::active(reload(&world.ns), 2);
    assert_eq!(loaded.names("/"), expected);
}

#[test]
fn opening_a_file_updates_its_access_time_at_most_once_an_hour() {
    let mut world = tree();
    assert_eq!(world.stat("/d").unwrap().accessed_ms, 0);
    let is_updated = |world: &mut World| {
        let before = world.stat("/g").unwrap();
        locate(world, "/g", 0, 1);
        let after = world.stat("/g").unwrap();
        assert_eq!(before.modified_ms, after.modified_ms);
        after.accessed_ms > before.accessed_ms
    };
    assert!(!is_updated(&mut world));
    world.wall_ms += 3_600_000;
    assert!(is_updated(&mut world));
    assert!(!is_updated(&mut world));
    world.wall_ms += 3_600_001;
    world.safe_mode(admin::SafeModeAction::Enter);
    assert!(!is_updated(&mut world));
}

fn acl(entries: &[(AclKind, &str, u8)]) -> Vec<AclEntry> {
    let entry = |(kind, name, access): &(AclKind, &str, u8)| AclEntry {
        is_default: false,
        kind: *kind,
        name: (*name).into(),
        access: *access,
    };
    entries.iter().map(entry).collect()
}

#[test]
fn acl_with_only_base_entries_sets_permission_bits() {
    use AclKind::{Group, Other, User};
    let mut world = tree();
    world.ok(chmod("/d", 0o1777));
    let set = |entries| Request::SetAcl {
        path: "/d".into(),
        entries: acl(entries),
    };
    world.ok(set(&[(Other, "", 0), (User, "", 7), (Group, "", 5)]));
    assert_eq!(world.stat("/d").unwrap().permission, 0o1750);
    world.ok(Request::ModifyAclEntries {
        path: "/d".into(),
        entries: acl(&[(Other, "", 4)]),
    });
    assert_eq!(world.stat("/d").unwrap().permission, 0o1754);
    let partial = world.call(set(&[(User, "", 7)])).unwrap_err();
    assert_eq!(partial.exception, Some(JavaException::Acl));
    assert_eq!(world.stat("/d").unwrap().permission, 0o1754);
}

#[test]
fn resetting_an_unsupported_feature_succeeds_after_the_usual_checks() {
    let requests: [fn(String) -> Request; 9] = [
        |path| Request::RemoveAcl { path },
        |path| Request::RemoveDefaultAcl { path },
        |path| Request::RemoveAclEntries {
            path,
            entries: acl(&[(AclKind::User, "bob", 0)]),
        },
        |path| Request::SetErasureCodingPolicy {
            path,
            policy: "replication".into(),
        },
        |path| Request::UnsetErasureCodingPolicy { path },
        |path| Request::SetStoragePolicy {
            path,
            policy: "HOT".into(),
        },
        |path| Request::UnsetStoragePolicy { path },
        |path| Request::SetQuota {
            path,
            names: QuotaChange::Clear,
            space: QuotaChange::Keep,
        },
        |path| Request::DisallowSnapshot { path },
    ];
    let mut world = tree();
    for request in requests {
        let name = request(String::new()).name();
        assert_eq!(world.ok(request("/d".into())), Response::Done, "{name}");
        let (missing, _) = world.fails(request("/missing".into()));
        assert_eq!(missing, FaultClass::NotFound, "{name}");
        let denied = fault_class_as_bob(&mut world, request("/d".into()));
        assert_eq!(denied, Some(FaultClass::AccessDenied), "{name}");
    }
}

#[test]
fn create_checks_the_path_before_the_storage_policy() {
    let mut world = tree();
    for (path, is_required, expected) in [
        ("/new", true, FaultClass::NotFound),
        ("/d", false, FaultClass::AlreadyExists),
        ("/g", false, FaultClass::AlreadyExists),
        ("/new/f", false, FaultClass::InvalidArgument),
    ] {
        let mut request = create(path);
        if let Request::Create {
            must_exist,
            storage_policy,
            ..
        } = &mut request
        {
            *must_exist = is_required;
            *storage_policy = Some("UNKNOWN".into());
        }
        assert_eq!(world.fails(request).0, expected, "{path}");
    }
    assert!(world.stat("/new").is_none());
}

#[test]
fn overwrite_with_an_unknown_storage_policy_keeps_the_file() {
    let mut world = tree();
    let inode = world.stat("/g").unwrap().inode;
    let mut request = create("/g");
    if let Request::Create {
        overwrite,
        storage_policy,
        ..
    } = &mut request
    {
        *overwrite = true;
        *storage_policy = Some("UNKNOWN".into());
    }
    assert_eq!(world.fails(request).0, FaultClass::InvalidArgument);
    // HDFS deletes the file before it fails. Hadal deliberately does not.
    assert_eq!(world.stat("/g").unwrap().inode, inode);
}

#[test]
fn enabling_an_unsupported_feature_fails() {
    let mut world = tree();
    let request = Request::SetStoragePolicy {
        path: "/d".into(),
        policy: "LAZY_PERSIST".into(),
    };
    assert_eq!(world.fails(request).0, FaultClass::Unsupported);
}

#[test]
fn non_empty_protected_directories_cannot_be_removed() {
    for protect_subdirectories in [false, true] {
        let mut world = World::with(NamesystemConfig {
            protected_directories: ["/a/b".into(), "/empty".into()].into(),
            protect_subdirectories,
            ..config()
        });
        for path in ["/a/b/c/d", "/a/bc/d", "/empty"] {
            world.mkdirs(path);
        }
        for path in ["/a", "/a/b", "/.reserved/raw/a/b/"] {
            for request in [
                delete(path, true),
                move_to(path, "/x"),
                rename(path, "/x", false),
            ] {
                assert_eq!(world.fails(request).0, FaultClass::AccessDenied, "{path}");
            }
        }
        assert_eq!(world.ok(delete("/a/bc", true)), YES);
        assert_eq!(world.ok(delete("/empty", true)), YES);
        let below = world.call(delete("/a/b/c", true));
        assert_eq!(below.is_err(), protect_subdirectories);
    }
}

/// Guarantee: a service acts for another user only if a rule allows it.
#[test]
fn proxy_user_is_limited_to_the_configured_users_and_hosts() {
    let rules = [ProxyUser {
        name: "hive".into(),
        hosts: Allowed::Only(vec!["10.1.0.0/16".parse().unwrap()]),
        users: Allowed::Only(vec!["ann".into()]),
        groups: Allowed::Only(vec!["users".into()]),
    }];
    let (ann, eve) = (Caller::user("ann", &[]), Caller::user("eve", &["guests"]));
    for (service, address, user, expected_error) in [
        ("hive", "10.1.2.3", &ann, None),
        ("hive", "10.1.2.3", &bob(), None),
        (
            "hive",
            "10.1.2.3",
            &eve,
            Some("User: hive is not allowed to impersonate eve"),
        ),
        (
            "hive",
            "10.1.2.3",
            &root(),
            Some("User: hive is not allowed to impersonate hdfs"),
        ),
        (
            "oozie",
            "10.1.2.3",
            &ann,
            Some("User: oozie is not allowed to impersonate ann"),
        ),
        (
            "hive",
            "10.2.0.1",
            &ann,
            Some("Unauthorized connection for super-user: hive from IP 10.2.0.1"),
        ),
    ] {
        let proxied = ProxiedUser {
            name: user.user.clone(),
            may_be_superuser: true,
            client: Some(ProxiedClient {
                address: address.parse().unwrap(),
                protocol: HadoopProtocol::Rpc,
                real_user: Some(service.into()),
                login: Login::Simple,
                is_redirected: false,
                router: None,
            }),
        };
        let fault = config()
            .effective_caller(&rules, user, Some(&proxied))
            .err();
        assert_eq!(fault.as_ref().map(|fault| &*fault.message), expected_error);
        // The rule applies to a Router's host, not to that of its client.
        let mut routed = proxied.clone();
        let client = routed.client.as_mut().unwrap();
        (client.router, client.address) = (Some(client.address), [192, 0, 2, 1].into());
        let fault = config().effective_caller(&rules, user, Some(&routed)).err();
        assert_eq!(fault.as_ref().map(|fault| &*fault.message), expected_error);
        // After a redirect, only the host no longer matters.
        let mut redirected = proxied;
        redirected.client.as_mut().unwrap().is_redirected = true;
        let fault = config()
            .effective_caller(&rules, user, Some(&redirected))
            .err();
        let expected_error = expected_error.filter(|it| !it.contains("from IP"));
        assert_eq!(fault.as_ref().map(|fault| &*fault.message), expected_error);
    }
}

#[test]
fn router_that_impersonates_no_one_is_still_limited_to_its_hosts() {
    let rules = [ProxyUser {
        name: "router".into(),
        hosts: Allowed::Only(vec!["10.1.0.0/16".parse().unwrap()]),
        users: Allowed::Only(Vec::new()),
        groups: Allowed::Only(Vec::new()),
    }];
    let admits = |user: &str, router: [u8; 4]| {
        let proxied = ProxiedUser {
            name: user.into(),
            may_be_superuser: true,
            client: Some(ProxiedClient {
                address: [10, 1, 0, 9].into(),
                protocol: HadoopProtocol::Rpc,
                real_user: None,
                login: Login::Simple,
                is_redirected: false,
                router: Some(router.into()),
            }),
        };
        let caller = Caller::user(user, &[]);
        config()
            .effective_caller(&rules, &caller, Some(&proxied))
            .is_ok()
    };
    assert!(admits("router", [10, 1, 0, 1]));
    assert!(!admits("router", [10, 2, 0, 1]), "an address was forged");
    assert!(!admits("ann", [10, 1, 0, 1]));
}

#[test]
fn superuser_behind_a_router_is_told_that_the_router_is_the_obstacle() {
    let (config, address) = (config(), [127, 0, 0, 1].into());
    let rules = [ProxyUser {
        name: config.superuser.clone(),
        hosts: Allowed::Any,
        users: Allowed::Any,
        groups: Allowed::Any,
    }];
    let caller = Caller::user(&config.superuser, &[]);
    for (router, hint) in [(Some(address), "use a Router"), (None, "run as root")] {
        let proxied = ProxiedUser {
            name: config.superuser.clone(),
            may_be_superuser: false,
            client: Some(ProxiedClient {
                address,
                protocol: HadoopProtocol::Rpc,
                real_user: None,
                login: Login::Simple,
                is_redirected: false,
                router,
            }),
        };
        let refusal = config.effective_caller(&rules, &caller, Some(&proxied));
        let message = refusal.unwrap_err().to_string();
        assert!(message.contains(hint), "{message}");
    }
}

#[cfg(planted_faults)]
#[test]
#[should_panic(expected = "an address was forged")]
fn planted_trust_in_any_router_host_is_detected() {
    let _planted = hadal_types::plant(&[hadal_types::Planted::TrustAnyRouterHost]);
    router_that_impersonates_no_one_is_still_limited_to_its_hosts();
}

/// Guarantee: an operator's request is audited under the operator's name, even if a front end
/// relays it.
#[test]
fn relayed_admin_request_is_audited_under_the_admin_command_name() {
    let request = Some(Box::new(admin::Request::RefreshNodes));
    let audit = Request::CheckSuperuser { request }.audit();
    assert!(audit.logs_success());
    assert_eq!(audit.name, "refreshNodes");
}
