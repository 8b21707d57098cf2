//! Tests for `namenode.max_component_length` and `namenode.max_directory_items`.

use crate::snapshots::{create_snapshot, take_snapshot, throws};
use crate::staging::{put, put_directory};
use crate::support::{
    World, config, create, delete, list, load, mkdirs, move_to, overwrite, reload, rename,
};
use hadal_namesystem::NamesystemConfig;
use hadal_proto::JavaException;
use hadal_proto::client::{COMPONENT_LEN_MAX, Request};

fn with_limit(max_component_length: usize) -> NamesystemConfig {
    NamesystemConfig {
        max_component_length,
        ..config()
    }
}

fn world_with(config: NamesystemConfig) -> World {
    let mut world = World::with(config);
    world.touch("/d/f");
    take_snapshot(&mut world, "/d", "s");
    world
}

/// Returns every kind of call that introduces a name of `len` bytes.
fn naming_calls(len: usize) -> [Request; 5] {
    let name = "n".repeat(len);
    let path = format!("/d/{name}");
    [
        mkdirs(&path),
        create(&path),
        rename("/d/f", &path, false),
        move_to("/d/f", &path),
        create_snapshot("/d", &name),
    ]
}

#[test]
fn new_names_must_be_within_the_limit() {
    for limit in [8, 300] {
        for (longest, too_long) in naming_calls(limit).into_iter().zip(naming_calls(limit + 1)) {
            let mut world = world_with(with_limit(limit));
            let message = throws(&mut world, too_long, JavaException::PathComponentTooLong);
            let expected = format!("/d is exceeded: limit={limit} length={}", limit + 1);
            assert!(message.ends_with(&expected), "{message}");
            world.ok(longest);
        }
    }
    // The limit on paths does not cover the names of snapshots.
    let request = create_snapshot("/d", &"n".repeat(COMPONENT_LEN_MAX + 1));
    throws(
        &mut world_with(with_limit(0)),
        request,
        JavaException::PathComponentTooLong,
    );
}

#[test]
fn long_names_survive_images_edits_and_a_lower_limit() {
    let (long, longest) = ("l".repeat(256), "€".repeat(7_997));
    let mut world = world_with(with_limit(0));
    world.touch(&format!("/d/{longest}"));
    world.touch(&format!("/d/{long}/{long}"));
    world.ok(create_snapshot("/d", &long));
    world.ok(delete(&format!("/d/{longest}"), false));
    for ns in [reload(&world.ns), world.replayed()] {
        let mut world = World::active(load(ns.view(), &config()), 2);
        assert_eq!(world.names("/d"), ["f", &long]);
        world.touch(&format!("/d/{long}/new"));
        world.ok(rename(&format!("/d/{long}"), "/d/short", false));
        assert_eq!(world.names("/d/short"), [&long, "new"]);
        assert_eq!(
            world.names(&format!("/d/.snapshot/{long}")),
            [&longest, "f", &long]
        );
        reload(&world.ns);
    }
}

#[test]
fn long_names_shorten_the_pages_of_a_listing() {
    let mut world = World::with(with_limit(0));
    (0..200).for_each(|number| world.mkdirs(&format!("/{number:07999}")));
    let first = world.listing(list("/", "", 0));
    let rest = world.listing(list("/", &first.entries.last().unwrap().name, 0));
    assert_eq!((first.entries.len(), first.remaining), (125, 75));
    assert_eq!((rest.entries.len(), rest.remaining), (75, 0));
}

#[test]
fn full_directory_accepts_only_changes_that_add_no_entry() {
    let world = &mut World::with(NamesystemConfig {
        max_directory_items: 2,
        ..config()
    });
    for path in ["/d/a", "/d/b", "/e/f"] {
        world.touch(path);
    }
    for request in [
        mkdirs("/d/c/deep"),
        create("/d/c"),
        put_directory("/d/c"),
        rename("/e/f", "/d/c", false),
        move_to("/e/f", "/d"),
    ] {
        let message = throws(world, request, JavaException::MaxDirectoryItems);
        assert!(
            message.ends_with("/d is exceeded: limit=2 items=2"),
            "{message}"
        );
    }
    put(world, "/d/a");
    world.ok(overwrite("/d/a"));
    world.ok(rename("/d/b", "/d/c", false));
    world.ok(rename("/e/f", "/d/c", true));
    world.ok(delete("/d/c", false));
    world.ok(create("/d/new"));
}
