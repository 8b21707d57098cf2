//! Tests for expiry, eviction and pinning.

use super::*;

fn edit(call: u64, time_ms: u64) -> Edit {
    Edit {
        subject: None,
        time_ms,
        client: ClientId(1),
        call: CallId(call),
        user: 0,
        op: EditOp::Delete { inode: InodeId(7) },
    }
}

/// Outcomes expire according to edit timestamps, not any node's clock.
#[test]
fn outcomes_expire_by_edit_timestamps() {
    let mut cache = RetryCache::new(1_000, 1_000_000);
    for call in 0..2_000 {
        cache.record(TxId(call + 1), &edit(call, call));
    }
    assert_eq!(cache.count(), 1_001);
    assert!(cache.get(ClientId(1), CallId(998)).is_none());
    let oldest = cache.get(ClientId(1), CallId(999)).unwrap();
    assert_eq!(
        (oldest.txid, &oldest.outcome),
        (TxId(1_000), &Outcome::Applied)
    );
    let view = cache.view();
    for call in 2_000..3_500 {
        cache.record(TxId(call + 1), &edit(call, call));
    }
    assert_eq!(cache.get(ClientId(1), CallId(2_498)), None);
    assert_eq!(cache.count(), 1_001);
    assert_eq!(view.iter().count(), 1_001);
    assert_eq!(view.iter().next().unwrap().1.call, CallId(999));
}

/// A forward or backward clock jump shortens an outcome's lifetime by at most one step.
#[test]
fn clock_jump_does_not_expire_recent_outcomes() {
    const MINUTE: u64 = 60_000;
    for jump in [1 << 62, 3_600_000, -3_600_000, -(1 << 62)] {
        let mut cache = RetryCache::new(10 * MINUTE, 1_000_000);
        let mut wall = 1u64 << 62;
        let mut call = 0;
        // Write an edit every 100 ms. The clock jumps after the first minute.
        let mut run = |cache: &mut RetryCache, wall: &mut u64, ms: u64| {
            for _ in 0..ms / 100 {
                *wall = wall.saturating_add(100);
                call += 1;
                cache.record(TxId(call), &edit(call, *wall));
            }
        };
        run(&mut cache, &mut wall, MINUTE);
        wall = wall.saturating_add_signed(jump);
        run(&mut cache, &mut wall, 9 * MINUTE - 1_000);
        assert!(
            cache.get(ClientId(1), CallId(1)).is_some(),
            "the outcome expired too early after a clock jump of {jump} ms"
        );
        run(&mut cache, &mut wall, 2_000);
        assert!(
            cache.get(ClientId(1), CallId(1)).is_none(),
            "the outcome did not expire after a clock jump of {jump} ms"
        );
        assert!(cache.count() >= 5_990, "jump {jump}: {}", cache.count());
    }
}

/// An idle namespace keeps outcomes longer, but their number stays bounded.
#[test]
fn sparse_edits_keep_a_bounded_number_of_outcomes() {
    let mut cache = RetryCache::new(600_000, 1_000_000);
    for call in 0..5_000 {
        cache.record(TxId(call + 1), &edit(call, call * 3_600_000));
    }
    assert_eq!(cache.count() as u64, STEPS + 1);
}

#[test]
fn burst_expires_over_several_edits() {
    let mut cache = RetryCache::new(1, usize::MAX);
    let burst = 2 * EXPIRED_PER_EDIT as u64;
    for call in 0..burst + 5 {
        let before = cache.count();
        cache.record(TxId(call + 1), &edit(call, call.saturating_sub(burst)));
        assert!(cache.count() + EXPIRED_PER_EDIT >= before);
    }
    assert_eq!((cache.count(), cache.evicted()), (2, 0));
}

#[test]
fn full_cache_evicts_the_oldest_outcome() {
    let mut cache = RetryCache::new(1_000, 300);
    for call in 0..1_000 {
        cache.record(TxId(call + 1), &edit(call, 5));
    }
    assert_eq!(cache.count(), 300);
    assert!(cache.get(ClientId(1), CallId(699)).is_none());
    assert!(cache.get(ClientId(1), CallId(700)).is_some());
}

#[test]
fn marks_cover_a_flood_of_users_until_they_expire() {
    let memory = NamenodeMemory {
        retry_cache: 0,
        ..NamenodeMemory::default()
    };
    let mut cache = RetryCache::new(600, 10).within(memory);
    let caller = |number: u64| Caller::user(alloc::format!("u{number}"), &[]);
    for number in 1..200 {
        let mut edit = edit(1, 0);
        (edit.user, edit.client) = (caller(number).user_hash(), ClientId(number.into()));
        cache.record(TxId(number), &edit);
        assert!(cache.marks.count() <= 8);
    }
    for number in 1..200_u64 {
        let (client, call, seen) = (ClientId(number.into()), CallId(1), TxId(number - 1));
        let is_marked = cache.may_have_evicted(&caller(number), client, call, seen);
        assert!(is_marked || cache.get(client, call).is_some());
    }
    for time_ms in 0..700 {
        let mut edit = edit(0, time_ms);
        edit.client = ClientId::default();
        cache.record(TxId(200 + time_ms), &edit);
    }
    assert_eq!((cache.bytes(), cache.by_size.len()), (0, 0));
}

#[test]
fn pinned_outcomes_leave_room_for_other_users_and_expire() {
    let mut cache = RetryCache::new(600, 10_000);
    let (tree, light) = (Tree::default(), Caller::user("light", &[]));
    let mut call = 0;
    for number in 0..20 {
        let flooder = Caller::user(alloc::format!("u{number}"), &[]);
        let user = flooder.user_hash() | Edit::PINNED;
        while cache.can_pin(&flooder, &tree) {
            call += 1;
            assert!(call <= 7_500);
            cache.record(
                TxId(call),
                &Edit {
                    user,
                    client: ClientId(number + 2),
                    ..edit(call, 0)
                },
            );
        }
    }
    assert!(cache.can_pin(&light, &tree));
    for time_ms in 1..700 {
        cache.record(TxId(call + time_ms), &edit(call + time_ms, time_ms));
    }
    assert_eq!((cache.pinned_bytes, cache.pinned_count), (0, 0));
}

#[test]
fn namenode_initiated_edits_have_no_outcome() {
    let mut cache = RetryCache::new(1_000, 300);
    let internal = Edit {
        client: ClientId::default(),
        ..edit(1, 1)
    };
    cache.record(TxId(1), &internal);
    assert_eq!(cache.count(), 0);
}
