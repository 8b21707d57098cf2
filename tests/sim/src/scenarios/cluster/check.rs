//! Checks the invariants that must hold once faults have stopped.

use super::durability::FinalFault;
use super::journals::audit_journals;
use super::model::{Expected, File, Listings, content};
use super::nodes::{BLOCK_BYTES, Cluster, Dfs, namenode_address, namenode_name, wait_ms};
use super::workload::{RACE_INTERVAL, SHARED, VAULT, check_bytes};
use super::{Ctx, START_LIMIT, archivist};
use crate::Crash;
use crate::env::SimEnv;
use crate::nemesis::repair_all;
use crate::report::Invariant;
use crate::rng::Stream;
use crate::world::Handle;
use hadal_client_core::{ClientError, CreateOptions};
use hadal_env::Expect;
use hadal_proto::admin::{NamenodeStats, Request, Response};
use hadal_types::{HaState, Role};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// The cluster must become healthy within this time.
pub(super) const HEAL_LIMIT: Duration = Duration::from_secs(120);
/// The timeout for reading everything back. This is only a test limit, not a cluster guarantee,
/// because the time needed depends on the amount of data.
const READ_LIMIT: Duration = Duration::from_secs(600);
/// The size of the probe file that tests whether the cluster accepts writes.
const PROBE_BYTES: u64 = 100_000;
/// To simulate bit rot, one bit is flipped in every range of this many bytes.
const BIT_FLIP_INTERVAL: u64 = 4096;
/// How long to wait for a standby to catch up with the active NameNode.
const TAIL_WAIT_MS: u64 = 2_000;
/// The maximum number of checks, one second apart, while waiting for one NameNode to become active
/// and the others to catch up.
const SETTLE_ATTEMPTS: u32 = 60;
/// The maximum number of lease recovery attempts, made one second apart.
const LEASE_ATTEMPTS: u32 = 120;

/// Creates each client's directory, and the shared entries that the clients race for.
pub(super) async fn set_up(
    dfs: Dfs,
    users: Vec<String>,
    duration: Duration,
    ready: Rc<Cell<bool>>,
) {
    let rounds = (duration + 2 * START_LIMIT).as_millis() / RACE_INTERVAL.as_millis();
    let mut required = vec![SHARED.to_owned()];
    required.extend((0..rounds).map(|round| format!("{SHARED}/token{round}")));
    required.extend(users.iter().map(|user| format!("/{user}")));
    while dfs.mkdirs(VAULT, 0o700, true).await.is_err() {}
    for path in required {
        // Applying the umask is up to the caller, so this mode is used as is.
        while dfs.mkdirs(&path, 0o777, true).await.is_err() {}
    }
    ready.set(true);
}

/// Clears all faults and checks every invariant.
pub(super) fn after_healing(world: &Handle, ctx: &Ctx, cluster: &Cluster, power_cycle: bool) {
    let daemons = cluster.daemons();
    ctx.stop.set(true);
    if power_cycle {
        repair_all(world, &daemons);
        for node in &daemons {
            world.crash(*node, Crash::Power);
        }
    }
    let dfs = cluster.admin_dfs(world);
    let mut up: Vec<usize> = (0..cluster.namenodes.len()).collect();
    let Some(active) = wait_until_healthy(world, ctx, cluster, &dfs, &up) else {
        return;
    };
    // Only the active NameNode serves files, so the only way to check the standby's state is to
    // fail over to it.
    if up.len() > 1 && world.rng(Stream::Faults, 3).chance(1, 2) {
        world.count("final failovers", 1);
        world.retire(cluster.namenodes[active], Crash::Process);
        up.retain(|index| *index != active);
        if wait_until_healthy(world, ctx, cluster, &dfs, &up).is_none() {
            return;
        }
    }
    let fault = final_fault(world, cluster);
    let finished = Rc::new(Cell::new(false));
    let verify = verify(
        ctx.clone(),
        dfs,
        up.clone(),
        world.env_of(cluster.admin),
        fault,
        Rc::clone(&finished),
    );
    world.spawn_on(cluster.admin, "verify", verify);
    let audited = Rc::new(Cell::new(false));
    let audit = audit_journals(
        ctx.clone(),
        world.env_of(cluster.auditor),
        Rc::clone(&audited),
    );
    world.spawn_on(cluster.auditor, "audit", audit);
    let verified = world.run_until(READ_LIMIT, || finished.get() && audited.get());
    if !verified && world.violation().is_none() {
        let detail = format!(
            "the final checks timed out (reads finished: {}, audit finished: {})",
            finished.get(),
            audited.get()
        );
        world.violate(Invariant::P7, detail);
    }
    if world.violation().is_none() {
        archivist::finish(world, ctx, up, fault);
    }
}

/// Clears all faults and waits until the cluster is healthy, running only the NameNodes in `up`.
/// Clients must have finished or be paused. Returns the active NameNode, or `None` if an invariant
/// was violated.
pub(super) fn wait_until_healthy(
    world: &Handle,
    ctx: &Ctx,
    cluster: &Cluster,
    dfs: &Dfs,
    up: &[usize],
) -> Option<usize> {
    let mut daemons = cluster.daemons();
    daemons.retain(|node| {
        let namenode = cluster.namenodes.iter().position(|other| other == node);
        namenode.is_none_or(|index| up.contains(&index))
    });
    let progress = Rc::new(RefCell::new("nothing".to_owned()));
    let healthy = Rc::new(Cell::new(None));
    repair_all(world, &daemons);
    let task = poll_until_healthy(
        ctx.clone(),
        dfs.clone(),
        up.to_vec(),
        world.env_of(cluster.admin),
        cluster.datanodes.len() as u64,
        Rc::clone(&progress),
        Rc::clone(&healthy),
    );
    world.spawn_on(cluster.admin, "becomes whole", task);
    let done = || healthy.get().is_some();
    for _ in 0..HEAL_LIMIT.as_secs() {
        if world.run_until(Duration::from_secs(1), done) || world.violation().is_some() {
            break;
        }
        // Repair again, because a crash that was scheduled before the faults stopped can still
        // fire.
        repair_all(world, &daemons);
    }
    if world.violation().is_some() {
        return None;
    }
    if !done() {
        let (ended, clients) = (ctx.ended.get(), ctx.trees.borrow().len());
        let detail = format!(
            "the cluster is still unhealthy {HEAL_LIMIT:?} after the last fault: {}; {ended} of {clients} clients finished; archivist running: {}; {}",
            progress.borrow(),
            ctx.is_archiving.get(),
            cluster.statuses(world)
        );
        world.violate(Invariant::P7, detail);
        return None;
    }
    healthy.get()
}

pub(super) async fn stats_of(dfs: &Dfs, index: usize) -> Result<NamenodeStats, ClientError> {
    let expect = Expect::node(Role::Namenode, namenode_name(index));
    match dfs
        .admin(namenode_address(index), &expect, &Request::NamenodeStats)
        .await?
    {
        Response::NamenodeStats { stats } => Ok(*stats),
        other => Err(ClientError::Protocol(other.name().into())),
    }
}

/// Returns the active NameNode and its statistics, provided that all other NameNodes are standbys
/// that have applied every committed edit.
pub(super) async fn stats(dfs: &Dfs, up: &[usize]) -> Result<(usize, NamenodeStats), String> {
    let mut active = None;
    let mut applied = Vec::new();
    for index in up {
        let stats = stats_of(dfs, *index)
            .await
            .map_err(|error| format!("{}: {error}", namenode_name(*index)))?;
        match stats.state {
            HaState::Active if active.is_none() => active = Some((*index, stats)),
            HaState::Standby => applied.push((*index, stats.last_applied)),
            other => return Err(format!("{} is {other}", namenode_name(*index))),
        }
    }
    let (index, stats) = active.ok_or("no NameNode is active")?;
    match applied.iter().find(|(_, txid)| *txid < stats.committed) {
        Some((lagging, txid)) => Err(format!(
            "{} has applied edits only up to txid {txid} of {}",
            namenode_name(*lagging),
            stats.committed
        )),
        None => Ok((index, stats)),
    }
}

/// Completes once a directory and a file can be created, safe mode is off, every block is fully
/// replicated, and exactly one NameNode is active.
async fn poll_until_healthy(
    ctx: Ctx,
    dfs: Dfs,
    up: Vec<usize>,
    env: SimEnv,
    live: u64,
    progress: Rc<RefCell<String>>,
    healthy: Rc<Cell<Option<usize>>>,
) {
    let mut attempt = 0;
    loop {
        attempt += 1;
        // Check that the clients have finished before fetching the statistics. In the opposite
        // order, a client could close one more file in between, and that file might not be fully
        // replicated yet.
        let clients_ended = ctx.ended.get() == ctx.trees.borrow().len() && !ctx.is_archiving.get();
        let mkdir_result = dfs.mkdirs(&format!("/healed{attempt}"), 0o755, true).await;
        if up.len() > 1 {
            wait_ms(&env, TAIL_WAIT_MS).await;
        }
        let state = match (mkdir_result, stats(&dfs, &up).await) {
            _ if !clients_ended => "clients are still running".to_owned(),
            (Err(error), _) => format!("mkdir failed: {error}"),
            (_, Err(error)) => format!("cannot fetch statistics: {error}"),
            (Ok(_), Ok((active, stats))) => {
                if !stats.safe_mode
                    && stats.under_replicated == 0
                    && stats.missing == 0
                    && stats.live_datanodes == live
                {
                    match probe(&dfs, &format!("/probe{attempt}")).await {
                        Ok(()) => return healthy.set(Some(active)),
                        Err(error) => format!("cannot write and read a new file: {error}"),
                    }
                } else {
                    format!("{stats:?}")
                }
            }
        };
        *progress.borrow_mut() = state;
        wait_ms(&env, 500).await;
    }
}

/// Writes a file, closes it and reads it back.
async fn probe(dfs: &Dfs, path: &str) -> Result<(), ClientError> {
    let bytes = content(u64::MAX, 0, PROBE_BYTES);
    let options = CreateOptions {
        // An earlier check may have created the file.
        overwrite: true,
        ..CreateOptions::default()
    };
    let mut stream = dfs.create(path, &options).await?;
    stream.write_all(&bytes).await?;
    stream.close().await?;
    let read = dfs.open(path).await?.read_to_end().await?;
    assert!(
        read == bytes,
        "the contents of {path} differ from what was written"
    );
    Ok(())
}

/// Injects the run's final fault, if any: one DataNode goes down permanently or has its disk
/// corrupted. Every block is fully replicated by now, so this must not lose any data (P4, P5).
fn final_fault(world: &Handle, cluster: &Cluster) -> FinalFault {
    let mut rng = world.rng(Stream::Faults, 2);
    let mut fault = FinalFault::default();
    let Some(node) = rng.pick(&cluster.datanodes).copied() else {
        return fault;
    };
    match rng.below(3) {
        0 => {
            world.count("final fault: DataNode lost", 1);
            world.retire(node, Crash::Power);
            fault.dead = Some(node);
        }
        1 => {
            fault.corrupted = Some(node);
            world.count("final fault: DataNode corrupted", 1);
            let disk = world.disk_of(node);
            for (path, length) in disk.files() {
                for page in 0..length / BIT_FLIP_INTERVAL {
                    disk.flip_bit(
                        &path,
                        (page * BIT_FLIP_INTERVAL + rng.below(BIT_FLIP_INTERVAL)) * 8,
                    );
                }
            }
        }
        _ => {}
    }
    fault
}

/// Waits until the standby has applied the latest edits, then returns the active NameNode's
/// statistics.
async fn stats_when_settled(
    dfs: &Dfs,
    up: &[usize],
    env: &SimEnv,
) -> Result<(usize, NamenodeStats), String> {
    let mut last = stats(dfs, up).await;
    for _ in 0..SETTLE_ATTEMPTS {
        if last.is_ok() {
            break;
        }
        wait_ms(env, 1000).await;
        last = stats(dfs, up).await;
    }
    last
}

/// Checks that the NameNodes have identical namespaces at the same txid.
pub(super) async fn compare_digests(world: &Handle, dfs: &Dfs, up: &[usize], env: &SimEnv) {
    let mut seen: BTreeMap<u64, (usize, [u8; 16])> = BTreeMap::new();
    let mut compared = up.len() < 2;
    for _ in 0..SETTLE_ATTEMPTS {
        for index in up {
            let expect = Expect::node(Role::Namenode, namenode_name(*index));
            let request = Request::NamespaceDigest;
            let response = dfs.admin(namenode_address(*index), &expect, &request).await;
            let Ok(Response::Digest { txid, digest }) = response else {
                continue;
            };
            let (other, first) = *seen.entry(txid.0).or_insert((*index, digest));
            compared |= other != *index;
            if first != digest {
                let detail = format!(
                    "the namespaces of {} and {} differ at txid {txid}",
                    namenode_name(other),
                    namenode_name(*index)
                );
                return world.violate(Invariant::P1, detail);
            }
        }
        if compared {
            return world.count("digests compared", u64::from(up.len() > 1));
        }
        wait_ms(env, 500).await;
    }
    world.violate(
        Invariant::P7,
        format!("no two of the NameNodes {up:?} were ever at the same txid: {seen:?}"),
    );
}

async fn walk(dfs: &Dfs, root: &str) -> Result<Listings, ClientError> {
    let mut listings = Listings::new();
    let mut dirs = vec![root.to_owned()];
    while let Some(dir) = dirs.pop() {
        let listing = dfs.list(&dir).await?;
        let below = listing.iter().filter(|status| status.is_dir);
        dirs.extend(below.map(|status| format!("{dir}/{}", status.name)));
        listings.insert(dir, listing);
    }
    Ok(listings)
}

/// Checks that each block of a closed file has at least `required` replicas.
async fn count_replicas(world: &Handle, dfs: &Dfs, path: &str, required: usize) {
    let detail = match dfs.locations(path, 0, u64::MAX).await {
        Ok(file) => match file.blocks.iter().find(|it| it.locations.len() < required) {
            Some(block) => format!("{path} should have {required} replicas of {block:?}"),
            None => return,
        },
        Err(error) => format!("cannot get the block locations of {path} after healing: {error}"),
    };
    world.violate(Invariant::P7, detail);
}

async fn verify(
    ctx: Ctx,
    dfs: Dfs,
    up: Vec<usize>,
    env: SimEnv,
    fault: FinalFault,
    finished: Rc<Cell<bool>>,
) {
    let world = ctx.handle.clone();
    match stats_when_settled(&dfs, &up, &env).await {
        Ok((_, stats)) if stats.committed.0 < ctx.frontier.get() => {
            let detail = format!(
                "the committed txid is {}, but txid {} was acknowledged",
                stats.committed,
                ctx.frontier.get()
            );
            world.violate(Invariant::P2, detail);
        }
        Ok(_) => {}
        Err(error) => world.violate(
            Invariant::P7,
            format!("cannot fetch statistics after healing: {error}"),
        ),
    }
    compare_digests(&world, &dfs, &up, &env).await;
    let trees = ctx.trees.borrow().clone();
    let mut open = Vec::new();
    for (index, tree) in trees.iter().enumerate() {
        let found = match walk(&dfs, &tree.path(0)).await {
            Ok(found) => found,
            Err(error) => {
                return world.violate(
                    Invariant::P7,
                    format!("cannot list a directory after healing: {error}"),
                );
            }
        };
        match tree.check(&found) {
            Err(message) => {
                let last = ctx.last_operations(index);
                return world.violate(Invariant::P2, format!("{message}; last operations: {last}"));
            }
            Ok(entries) => {
                for (path, id) in entries {
                    let entry = tree.entry(id);
                    let Some(file) = &entry.file else { continue };
                    read_back(&world, &dfs, &env, &fault, &path, file).await;
                    if !file.closed {
                        open.push((path, file.clone()));
                    } else if let Expected::Is(replication) = entry.attributes.replication {
                        let required = usize::from(replication) - usize::from(fault.was_injected());
                        count_replicas(&world, &dfs, &path, required).await;
                    }
                }
            }
        }
    }
    recover_leases(&world, &dfs, &env, &fault, &open).await;
    let shared = match dfs.list(SHARED).await {
        Ok(entries) => entries,
        Err(error) => {
            return world.violate(
                Invariant::P7,
                format!("cannot list a directory after healing: {error}"),
            );
        }
    };
    let exists = |name: &str| {
        shared
            .iter()
            .any(|entry| format!("{SHARED}/{}", entry.name) == name)
    };
    for (key, winner) in ctx.winners.borrow().iter() {
        let path = match key.split_once(" /shared/token") {
            Some((_, round)) => format!("{SHARED}/won{round}by{winner}"),
            None => key.trim_start_matches("create ").to_owned(),
        };
        if !exists(&path) {
            world.violate(
                Invariant::P2,
                format!(
                    "{path} was acknowledged to user{} but is missing",
                    winner + 1
                ),
            );
        }
    }
    finished.set(true);
}

async fn read_back(
    world: &Handle,
    dfs: &Dfs,
    env: &SimEnv,
    fault: &FinalFault,
    path: &str,
    file: &File,
) {
    let mut reason = String::new();
    let visible = file.witness.guarantees_visible(world, fault);
    // Retry, because a file counts as lost only if it stays unreadable.
    for _ in 0..if file.closed || visible { 5 } else { 1 } {
        match read_and_verify(world, dfs, path, file).await {
            Ok(read) if file.closed || read >= file.guaranteed(world, fault) => return,
            // Until its lease is recovered, an open file may be unreadable. If the read succeeds,
            // it must include all guaranteed bytes.
            Ok(read) => {
                let detail = format!(
                    "read only {read} bytes from open file {path}, but {} were flushed and {} were synced: {:?}",
                    file.flushed, file.synced, file.witness
                );
                return world.violate(Invariant::P4, detail);
            }
            Err(error) => reason = error.to_string(),
        }
        wait_ms(env, 1000).await;
    }
    if file.closed || visible {
        world.violate(
            Invariant::P4,
            format!("{path} cannot be read (closed: {}): {reason}", file.closed),
        );
    }
    tracing::info!("cannot read open file {path}: {reason}");
    world.count("open files not readable", 1);
}

/// Reads a file and compares it with what was written.
async fn read_and_verify(
    world: &Handle,
    dfs: &Dfs,
    path: &str,
    file: &File,
) -> Result<u64, ClientError> {
    let bytes = dfs.open(path).await?.read_to_end().await?;
    if let Err(message) = check_bytes(path, file, &bytes) {
        world.violate(Invariant::P5, message);
    }
    world.count("files read back", 1);
    world.count("bytes read back", bytes.len() as u64);
    Ok(bytes.len() as u64)
}

/// Recovers the leases of open files, then checks that each file is closed and contains all
/// guaranteed bytes (P4, P7).
async fn recover_leases(
    world: &Handle,
    dfs: &Dfs,
    env: &SimEnv,
    fault: &FinalFault,
    files: &[(String, File)],
) {
    let mut open: Vec<&(String, File)> = files.iter().collect();
    let mut reasons: BTreeMap<&str, String> = BTreeMap::new();
    for _ in 0..LEASE_ATTEMPTS {
        let mut still_open = Vec::new();
        for (path, file) in std::mem::take(&mut open) {
            match dfs.recover_lease(path).await {
                Ok(true) => read_recovered(world, dfs, env, fault, path, file).await,
                Ok(false) => still_open.push((path, file)),
                Err(error) => {
                    reasons.insert(path, error.to_string());
                    still_open.push((path, file));
                }
            }
        }
        open = files
            .iter()
            .filter(|(path, _)| still_open.iter().any(|(other, _)| *other == path))
            .collect();
        if open.is_empty() {
            return;
        }
        wait_ms(env, 1000).await;
    }
    for (path, file) in open {
        // An open lease is not always a violation. If the bytes in the last block are no longer
        // guaranteed, they may exist only on the node hit by the final fault. Recovery then waits
        // for that node (`RecoveryError::Unknown`), because it never drops a block that some node
        // may still hold.
        world.count("leases not recovered", 1);
        let guaranteed = file.guaranteed_after_recovery(world, fault);
        if reaches_last_block(guaranteed, file.written) || !fault.was_injected() {
            let reason = reasons.get(path.as_str()).map_or("", String::as_str);
            let detail = format!(
                "the lease on {path} was not recovered within {LEASE_ATTEMPTS} s: {reason}; {guaranteed} bytes are guaranteed ({} written, {} flushed, {} synced): {:?}, {fault:?}",
                file.written, file.flushed, file.synced, file.witness
            );
            world.violate(Invariant::P7, detail);
        }
    }
}

async fn read_recovered(
    world: &Handle,
    dfs: &Dfs,
    env: &SimEnv,
    fault: &FinalFault,
    path: &str,
    file: &File,
) {
    world.count("leases recovered", 1);
    let guaranteed = file.guaranteed_after_recovery(world, fault);
    let mut reason = String::new();
    for _ in 0..5 {
        match read_and_verify(world, dfs, path, file).await {
            Ok(read) if !file.may_have(read, false) => {
                let detail = format!("{path} was closed with {read} bytes, expected {file:?}");
                return world.violate(Invariant::P1, detail);
            }
            Ok(read) if read >= guaranteed => {
                let counter_names = ["permitted losses of flushed bytes", "flushed files kept"];
                return world.count(counter_names[usize::from(guaranteed >= file.flushed)], 1);
            }
            Ok(read) => {
                let detail = format!(
                    "{path} has {read} bytes, but {guaranteed} are guaranteed ({} flushed, {} synced, {} seen): {:?}, {fault:?}",
                    file.flushed, file.synced, file.seen, file.witness
                );
                return world.violate(Invariant::P4, detail);
            }
            Err(error) => reason = error.to_string(),
        }
        wait_ms(env, 1000).await;
    }
    // If the final fault damaged the only copy of the last block, recovery closes the file with a
    // corrupt block. The blocks before it must still be readable.
    if fault.corrupted.is_some()
        && guaranteed > 0
        && !reaches_last_block(guaranteed, file.written)
        && let Ok(stream) = dfs.open(path).await
        && let Ok(bytes) = stream.range(0..guaranteed).read_to_end().await
        && bytes.len() as u64 == guaranteed
        && file.bytes().starts_with(&bytes)
    {
        return world.count("files closed with a corrupt block", 1);
    }
    if guaranteed > 0 || !fault.was_injected() {
        let detail = format!(
            "{path} cannot be read after its lease was recovered: {reason}; {guaranteed} bytes are guaranteed: {:?}, {fault:?}",
            file.witness
        );
        world.violate(Invariant::P4, detail);
    }
}

/// Returns whether the first `prefix` bytes of a file include any of its last block.
fn reaches_last_block(prefix: u64, length: u64) -> bool {
    prefix > length.saturating_sub(1) / BLOCK_BYTES * BLOCK_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_the_previous_block_do_not_count_for_the_last_one() {
        assert!(!reaches_last_block(BLOCK_BYTES, BLOCK_BYTES + 1));
        assert!(reaches_last_block(BLOCK_BYTES, BLOCK_BYTES));
    }
}
