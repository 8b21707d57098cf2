//! Tests for block replication that runs alongside client traffic.

use super::scene::{Plan, Scene, block, content};
use hadal_proto::datanode::{Action, TransferWork};
use hadal_types::ReplicaState;

/// A client that reads continuously must not starve a transfer, which still gets its fair share of
/// disk time.
#[test]
fn transfer_completes_while_client_reads_continuously() {
    let scene = Scene::ready(&Plan::new(2));
    let (data, small) = (content(1, 900_000), content(2, 5_000));
    scene.put(block(1, 1, 0), &data, &[0]);
    scene.put(block(2, 1, 0), &small, &[0]);
    let work = vec![TransferWork {
        block: block(1, 1, data.len() as u64),
        targets: scene.targets(&[1]),
    }];
    scene.namenodes[0].queue_command("dn1", 1, 1, Action::Transfer { work });
    for _ in 0..20_000 {
        assert!(scene.read(0, 2).is_ok_and(|bytes| bytes == small));
        let copy = scene.replica(1, 1);
        if copy.is_some_and(|copy| copy.state == ReplicaState::Finalized) {
            assert!(scene.read(1, 1).is_ok_and(|bytes| bytes == data));
            return;
        }
    }
    panic!("the transfer was starved by the client");
}
