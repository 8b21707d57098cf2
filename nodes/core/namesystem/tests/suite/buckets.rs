//! Tests buckets, and how listings in key order treat permissions and snapshots.

use crate::hidden_names::bob;
use crate::ranger::{deny, enforce};
use crate::snapshots::take_snapshot;
use crate::support::{World, chmod, chown, create, delete, info, mkdirs, reload, rename};
use hadal_namesystem::Caller;
use hadal_proto::FaultClass::{self, AccessDenied, AlreadyExists, NotEmpty, NotFound};
use hadal_proto::client::{Request, Response};
use hadal_proto::key::KeyQuery;

const BUCKET: &str = "/.reserved/.buckets/logs";
const CREATED: Result<Response, FaultClass> = Ok(Response::Flag { value: true });

fn create_bucket(path: &str, owns_directory: bool) -> Request {
    Request::CreateBucket {
        name: "logs".into(),
        path: path.into(),
        owns_directory,
    }
}

fn delete_bucket(only_name: bool) -> Request {
    let name = "logs".into();
    Request::DeleteBucket { name, only_name }
}

fn call(world: &mut World, user: &str, request: Request) -> Result<Response, FaultClass> {
    world
        .call_as(&Caller::user(user, &[]), 2, request)
        .map_err(|it| it.class)
}

/// Returns a namespace in which bob has created the bucket `logs` at `/logs`.
fn with_bucket() -> World {
    let mut world = World::new();
    world.ok(chmod("/", 0o1777));
    assert_eq!(
        call(&mut world, "bob", create_bucket("/logs", true)),
        CREATED
    );
    world
}

fn is_missing(world: &mut World) -> bool {
    let outcome = world.call(mkdirs(&format!("{BUCKET}/probe")));
    outcome.is_err_and(|it| it.is_missing_bucket())
}

/// Returns the keys that bob sees, separated by spaces.
pub(crate) fn keys(
    world: &mut World,
    path: &str,
    prefix: &str,
    delimiter: &str,
) -> Result<String, FaultClass> {
    let (mut keys, mut next) = (Vec::new(), Some(String::new()));
    while let Some(resume_at) = next {
        let query = Box::new(KeyQuery {
            prefix: prefix.into(),
            delimiter: delimiter.into(),
            resume_at,
            limit: 2,
            ..KeyQuery::default()
        });
        let path = path.into();
        let Response::Keys { listing } = call(world, "bob", Request::ListKeys { path, query })?
        else {
            panic!("expected keys")
        };
        keys.extend(listing.entries.into_iter().map(|it| it.key));
        next = listing.next;
    }
    Ok(keys.join(" "))
}

#[test]
fn buckets_survive_retries_replay_and_images() {
    let mut world = with_bucket();
    for (id, request) in [
        (900, delete_bucket(false)),
        (901, create_bucket("/new", true)),
    ] {
        let [first, retry] = [(); 2].map(|()| {
            let ticket = world.send(&bob(), 2, id, request.clone());
            world.answer(ticket).unwrap().unwrap()
        });
        assert_eq!(first, retry);
    }
    assert_eq!(world.names("/"), ["new"]);
    for ns in [world.replayed(), reload(&world.ns)] {
        assert_eq!(World::active(ns, 2).stat(BUCKET), world.stat("/new"));
    }
}

#[test]
fn bucket_cannot_be_taken_over() {
    let world = &mut with_bucket();
    call(world, "eve", mkdirs("/eve")).unwrap();
    assert_eq!(
        call(world, "eve", info(&format!("{BUCKET}/f"))),
        Err(AccessDenied)
    );
    world.ok(rename("/logs", "/trash", false));
    assert!(is_missing(world));
    call(world, "eve", mkdirs("/logs")).unwrap();
    assert!(is_missing(world));
    assert_eq!(
        call(world, "eve", create_bucket("/eve", false)),
        Err(AlreadyExists)
    );
    assert_eq!(call(world, "eve", delete_bucket(true)), Err(AccessDenied));
    assert_eq!(
        call(world, "bob", create_bucket("/logs", true)),
        Err(AlreadyExists)
    );
    assert_eq!(
        call(world, "bob", create_bucket("/eve", false)),
        Err(AccessDenied)
    );
    // The owner may replace the directory, and the original one may change hands.
    world.ok(chown("/logs", "bob", ""));
    assert!(!is_missing(world));
    world.ok(delete("/logs", true));
    world.ok(rename("/trash", "/logs", false));
    world.ok(chown("/logs", "ann", ""));
    assert_eq!(call(world, "bob", delete_bucket(true)), Err(AccessDenied));
    assert_eq!(call(world, "ann", delete_bucket(true)), Ok(Response::Done));
}

#[test]
fn deleting_a_bucket_destroys_no_data() {
    let world = &mut with_bucket();
    world.ok(create(&format!("{BUCKET}/f")));
    assert_eq!(call(world, "bob", delete_bucket(false)), Err(NotEmpty));
    world.ok(delete_bucket(true));
    assert!(is_missing(world));
    assert_eq!(world.names("/logs"), ["f"]);

    world.ok(create_bucket("/logs", false));
    world.ok(delete("/logs/f", false));
    world.ok(delete_bucket(false));
    assert!(world.stat("/logs").is_some());

    assert_eq!(call(world, "bob", create_bucket("/logs", true)), CREATED);
    take_snapshot(world, "/logs", "s");
    assert_eq!(call(world, "bob", delete_bucket(false)), Err(NotEmpty));
}

#[test]
fn unreadable_directory_fails_a_listing_that_reaches_into_it() {
    for uses_ranger in [false, true] {
        let world = &mut World::new();
        world.touch("/d/closed/f");
        world.touch("/d/open/f");
        if uses_ranger {
            enforce(world, &[deny("/d/closed", 4)], true);
        } else {
            world.ok(chmod("/d/closed", 0o711));
        }
        for prefix in ["", "c", "closed/", "closed/f"] {
            assert_eq!(keys(world, "/d", prefix, ""), Err(AccessDenied), "{prefix}");
        }
        assert_eq!(keys(world, "/d", "", "/").unwrap(), "closed/ open/");
        world.ok(chmod("/d", 0o711));
        assert_eq!(keys(world, "/d", "open/", "").unwrap(), "open/f");
    }
}

#[test]
fn prefix_is_never_interpreted_as_a_path() {
    let world = &mut World::new();
    world.touch("/d/f");
    take_snapshot(world, "/d", "s");
    for prefix in "/ /d d// ./ d/../ d/f/ d/f/g/ e/ .reserved/raw/ d/.snapshot/s/".split(' ') {
        assert_eq!(keys(world, "/", prefix, "").unwrap(), "", "{prefix}");
    }
    for path in ["/e", "/d/f", "/d/f/g"] {
        assert_eq!(keys(world, path, "", ""), Err(NotFound), "{path}");
    }
}

#[test]
fn snapshot_can_be_a_bucket() {
    let world = &mut World::new();
    for name in ["é", "a/b", "a-b", "a\u{f03a}"] {
        world.touch(&format!("/d/{name}"));
    }
    take_snapshot(world, "/d", "s");
    world.ok(create_bucket("/d/.snapshot/s", false));
    world.ok(delete("/d/a", true));
    for number in 0..300 {
        world.mkdirs(&format!("/d/a{number}"));
    }
    assert_eq!(keys(world, BUCKET, "", "").unwrap(), "a-b a/b a: é");
    assert_eq!(keys(world, BUCKET, "a/", "/").unwrap(), "a/b");
    assert_eq!(world.fails(create(&format!("{BUCKET}/f"))).0, AccessDenied);
}

#[test]
fn reading_through_a_snapshot_bucket_leaves_the_live_file_alone() {
    let world = &mut World::new();
    world.touch("/d/f");
    take_snapshot(world, "/d", "s");
    world.ok(create_bucket("/d/.snapshot/s", false));
    let before = world.stat("/d/f");
    world.wall_ms += 1 << 30;
    world.ok(crate::support::locations(&format!("{BUCKET}/f")));
    assert_eq!(world.stat("/d/f"), before);
}
