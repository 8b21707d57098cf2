//! Tests for rolling upgrades. Features of the next format version are unavailable until the
//! upgrade is finalized.

use crate::support::{World, config, reload};
use hadal_namesystem::NamesystemConfig;
use hadal_proto::FaultClass;
use hadal_proto::admin::{Request, Response};
use hadal_proto::upgrade::{UpgradeAction, UpgradeStatus};
use hadal_types::{FormatRange, FormatVersion};

fn upgrade(world: &mut World, action: UpgradeAction) -> UpgradeStatus {
    match world.admin(Request::RollingUpgrade { action }) {
        Ok(Response::RollingUpgrade { status }) => status,
        other => panic!("{action:?}: {other:?}"),
    }
}

fn note(text: &str) -> Request {
    Request::SetNote { text: text.into() }
}

#[test]
fn next_version_edits_require_a_finalized_upgrade() {
    let mut world = World::with(NamesystemConfig {
        formats: FormatRange::KNOWN,
        ..config()
    });
    world.mkdirs("/before");
    assert_eq!(upgrade(&mut world, UpgradeAction::Query).upgrade, None);
    let open = upgrade(&mut world, UpgradeAction::Prepare).upgrade;
    assert_eq!(open.expect("the upgrade started").txid, world.ns.applied());
    let view = world
        .ns
        .take_rollback_view()
        .expect("a rollback view was captured");
    assert_eq!(view.txid(), world.ns.applied());
    // Preparing a second time changes nothing.
    assert_eq!(upgrade(&mut world, UpgradeAction::Prepare).upgrade, open);
    assert!(world.ns.take_rollback_view().is_none());

    let fault = world
        .admin(note("a"))
        .expect_err("notes require the next format version");
    assert_eq!(fault.class, FaultClass::Unsupported);
    assert!(fault.message.contains("finalize"), "{fault:?}");
    assert_eq!(reload(&world.ns).upgrade_status().upgrade, open);

    let finalized = upgrade(&mut world, UpgradeAction::Finalize);
    assert_eq!(
        (finalized.upgrade, finalized.format),
        (open, FormatVersion::NEXT)
    );
    assert_eq!(world.admin(note("a")), Ok(Response::Done));
    for other in [reload(&world.ns), world.replayed()] {
        let stats = other.namenode_stats();
        assert_eq!((&*stats.note, stats.upgrade), ("a", None));
        assert_eq!(stats.format, FormatVersion::NEXT);
    }
}

/// The namespace keeps the old version as long as any NameNode or JournalNode runs old software.
#[test]
fn upgrade_finalizes_to_the_newest_version_all_nodes_support() {
    let mut world = World::with(NamesystemConfig {
        formats: FormatRange::KNOWN,
        ..config()
    });
    upgrade(&mut world, UpgradeAction::Prepare);
    world.ns.limit_format(FormatVersion::CURRENT);
    let finalized = upgrade(&mut world, UpgradeAction::Finalize);
    assert_eq!(finalized.format, FormatVersion::CURRENT);
    let fault = world
        .admin(note("a"))
        .expect_err("the namespace still has the old version");
    assert_eq!(fault.class, FaultClass::Unsupported);
    // Once the old node is replaced, another upgrade raises the version.
    assert!(
        fault
            .message
            .contains("start and finalize a rolling upgrade")
    );
    upgrade(&mut world, UpgradeAction::Prepare);
    world.ns.limit_format(FormatVersion::NEXT);
    let finalized = upgrade(&mut world, UpgradeAction::Finalize);
    assert_eq!(finalized.format, FormatVersion::NEXT);
}
