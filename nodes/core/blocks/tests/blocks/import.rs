//! Tests for a cluster that was imported from HDFS.

use crate::world::{RACK, World, block, config};
use hadal_blocks::BlockConfig;
use hadal_proto::datanode::Action;
use hadal_proto::import::{AdoptedReplicas, ImportInfo, ImportPhase};
use hadal_types::{BlockId, HaState, InodeId};

/// Marks all existing blocks as imported.
pub(crate) fn set_phase(w: &mut World, phase: ImportPhase) {
    let info = ImportInfo {
        last_block: BlockId(w.next_block - 1),
        phase,
        ..ImportInfo::default()
    };
    let txid = w.next_txid();
    w.m.set_import(txid, info);
}

#[test]
fn finalization_is_announced_from_its_commit_until_the_datanode_confirms() {
    let mut w = World::active(config(), &[RACK; 2]);
    w.dns[0].adopted = Some(AdoptedReplicas::default());
    set_phase(&mut w, ImportPhase::Open);
    assert_eq!(w.execute(0), []);
    w.committed = w.txid;
    set_phase(&mut w, ImportPhase::Finalized);
    assert_eq!(w.execute(0), []);
    w.committed = w.txid;
    for _ in 0..2 {
        assert_eq!(w.execute(0), [Action::FinalizeImport]);
    }
    w.dns[0].adopted.as_mut().unwrap().is_finalized = true;
    assert_eq!(w.execute(0), []);
    assert_eq!(w.execute(1), []);
}

#[test]
fn imported_standby_leaves_safe_mode_once_all_legacy_replicas_are_reported() {
    let mut w = World::new(BlockConfig::default(), &[RACK; 2]);
    let blocks = [u64::MAX, 1 << 62, 3 << 62].map(|id| block(id, 1000, 10));
    for legacy in blocks {
        w.m.load(legacy, InodeId(7), 2, false);
    }
    w.m.become_standby(w.now, HaState::Standby);
    set_phase(&mut w, ImportPhase::Open);
    w.applied();
    w.m.start(w.now);
    for dn in 0..2 {
        assert!(w.m.in_safe_mode());
        w.register(dn);
        w.heartbeat(dn);
        w.report(dn, &blocks);
        w.heartbeat(dn);
        assert_eq!(w.safe(), (3, 3));
    }
    assert!(!w.m.in_safe_mode());
}
