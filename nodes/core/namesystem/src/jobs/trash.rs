//! The trash emptier. The active NameNode periodically makes a pass over every user's trash, in
//! which it deletes expired checkpoints and turns `Current` into a new one. It writes only ordinary
//! edits, and a pass that a failover interrupts needs no recovery.

use crate::ops::attributes::set_times;
use crate::ops::namespace::delete;
use crate::ops::read::trash_interval_ms;
use crate::ops::rename::{Options, rename};
use crate::output::Event;
use crate::transaction::Transaction;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use alloc::format;
use alloc::string::String;
use hadal_namespace::access::caller::Caller;
use hadal_namespace::path::Resolved;
use hadal_namespace::tree::{Entry, Tree};
use hadal_proto::Fault;
use hadal_proto::trash::{self, CURRENT, CheckpointTime, HOMES};
use hadal_types::{InodeId, Planted, Tick, TxId};

/// Maximum number of home directories and trash entries that one step examines.
const ENTRIES_PER_STEP: usize = 100;
/// The pause between steps, which lets calls run.
const STEP_PAUSE_MS: u64 = 10;
/// If the wall clock gains more than this on the monotonic clock between two steps, it has jumped.
const CLOCK_JUMP_MS: u64 = 60_000;

/// The emptier's progress. It is reset whenever this NameNode becomes active.
#[derive(Default)]
pub(crate) struct TrashEmptier {
    next_step: Tick,
    cursor: Cursor,
    /// The monotonic and wall clocks at the previous step.
    clocks: (Tick, u64),
    /// Nothing is deleted before this time.
    hold_until: Tick,
    /// The txid of the emptier's last edit.
    last_edit: TxId,
}

/// A position in a pass. It holds names, so it stays valid however the tree changes.
#[derive(Default)]
struct Cursor {
    /// The encryption zone being examined. A pass visits the home directories first.
    zone: Option<InodeId>,
    /// The user whose trash is being examined. Empty at the start of a pass.
    user: String,
    /// The last entry that was examined in that user's trash root.
    entry: String,
}

/// What a step does with the entry at the cursor.
enum Step {
    Checkpoint,
    Delete,
    Pause,
    EndPass,
}

fn lookup<'a>(tree: &'a Tree, path: &str) -> Option<Entry<'a>> {
    let id = Resolved::unchecked(tree, path).ok()?.target()?.id;
    tree.get(id)
}

fn entry_after<'a>(tree: &'a Tree, directory: &str, name: &str) -> Option<Entry<'a>> {
    let (_, mut entries) = tree.children_after(lookup(tree, directory)?.inode, name);
    entries.next()
}

impl Cursor {
    /// Returns the directory that has an entry for each user, and the current user's trash root.
    fn paths(&self, tree: &Tree) -> Option<(String, String)> {
        let Some(zone) = self.zone else {
            return Some((HOMES.into(), trash::root_of(&self.user)));
        };
        let is_live = tree.get(zone).is_some() && !tree.is_detached(zone);
        let zone = is_live.then(|| tree.path_of(zone))?;
        Some((
            trash::zone_trash(&zone),
            trash::root_in_zone(&zone, &self.user),
        ))
    }

    /// Moves toward the next entry that needs an edit.
    fn advance(&mut self, tree: &Tree, has_expired: impl Fn(CheckpointTime) -> bool) -> Step {
        for _ in 0..ENTRIES_PER_STEP {
            let (users, root) = self.paths(tree).unzip();
            let root = root.filter(|_| !self.user.is_empty());
            let next = root.and_then(|root| Some((entry_after(tree, &root, &self.entry)?, root)));
            let Some((entry, root)) = next else {
                self.entry.clear();
                if let Some(user) = users.and_then(|users| entry_after(tree, &users, &self.user)) {
                    self.user = user.name().into();
                    continue;
                }
                self.user.clear();
                self.zone = tree.zones_after(self.zone.unwrap_or(InodeId(0))).next();
                if self.zone.is_none() {
                    return Step::EndPass;
                }
                continue;
            };
            let (name, inode) = (entry.name(), entry.inode);
            self.entry = name.into();
            // If a home directory is a zone, its checkpoints look like the zone's trash roots.
            if !inode.is_dir() || trash::split(&format!("{root}/{name}")).is_some() {
                continue;
            }
            if name == CURRENT {
                return Step::Checkpoint;
            }
            let time = CheckpointTime::of(name, inode.modified_ms(), inode.accessed_ms());
            if time.is_some_and(&has_expired) {
                return Step::Delete;
            }
        }
        Step::Pause
    }
}

impl TrashEmptier {
    pub(crate) fn start(ns: Reader<'_>, now: Tick, wall_ms: u64) -> Self {
        Self {
            next_step: next_trash_pass(ns, now, wall_ms),
            clocks: (now, wall_ms),
            ..Self::default()
        }
    }

    pub(crate) fn last_edit(&self) -> TxId {
        self.last_edit
    }

    pub(crate) fn deadline(&self, ns: Reader<'_>) -> Option<Tick> {
        let can_run = self.next_step < Tick::NEVER && ns.may_edit_after(self.last_edit);
        can_run.then_some(self.next_step)
    }

    /// Runs one step of the emptier. A step makes or deletes at most one checkpoint.
    pub(crate) fn step(&mut self, tx: &mut Transaction<'_>) {
        let interval_ms = trash_interval_ms(tx.reader());
        let (then, then_ms) = core::mem::replace(&mut self.clocks, (tx.now, tx.wall_ms));
        let gained_ms = tx.wall_ms.saturating_sub(then_ms + tx.now.ms_since(then));
        if gained_ms > CLOCK_JUMP_MS && !Planted::TrustClockJumps.is_on() {
            // Checkpoints now look older than they are. Wait until even the newest has expired.
            self.hold_until = tx.now.after_ms(interval_ms);
        }
        let may_delete = tx.now >= self.hold_until;
        let step = self.cursor.advance(tx.tree(), |time| {
            may_delete && time.has_expired(tx.wall_ms, interval_ms)
        });
        self.next_step = match step {
            Step::EndPass => next_trash_pass(tx.reader(), tx.now, tx.wall_ms),
            _ => tx.now.after_ms(STEP_PAUSE_MS),
        };

        let Some((_, root)) = self.cursor.paths(tx.tree()) else {
            return;
        };
        let path = format!("{root}/{}", self.cursor.entry);
        // The NameNode needs no permission walk, so these operations finish immediately.
        let caller = Caller::superuser(tx.config.superuser.clone());
        let context = Context::internal(&caller);
        let outcome = match step {
            Step::Checkpoint => checkpoint_trash(tx, context, &root, &path),
            Step::Delete => delete(tx, context, &path, true, None).map(drop),
            Step::Pause | Step::EndPass => return,
        };
        self.last_edit = tx.applied();
        match (outcome, step) {
            (Err(fault), _) => tx.event(Event::TrashSkipped {
                path,
                reason: fault.message,
            }),
            (Ok(()), Step::Delete) => tx.event(Event::TrashDeleted { path }),
            (Ok(()), _) => {}
        }
    }
}

fn next_trash_pass(ns: Reader<'_>, now: Tick, wall_ms: u64) -> Tick {
    let period_ms = match (trash_interval_ms(ns), ns.config.trash_checkpoint_ms) {
        (0, _) => return Tick::NEVER,
        (interval_ms, 0) => interval_ms,
        (interval_ms, checkpoint_ms) => checkpoint_ms.min(interval_ms),
    };
    // Passes are aligned to the wall clock, so that frequent failovers cannot postpone them.
    now.after_ms(period_ms - wall_ms % period_ms)
}

fn checkpoint_trash(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    root: &str,
    current: &str,
) -> Result<(), Fault> {
    let mut paths = trash::checkpoint_names(tx.wall_ms).map(|name| format!("{root}/{name}"));
    let Some(checkpoint) = paths.find(|path| lookup(tx.tree(), path).is_none()) else {
        // The next pass has other names to choose from.
        return Ok(());
    };
    let options = Options {
        overwrite: false,
        to_trash: false,
    };
    rename(tx, context, current, &checkpoint, options, None)?;
    // Mark the name as UTC. If a failover loses this edit, the checkpoint is only kept longer.
    set_times(tx, context, &checkpoint, None, Some(tx.wall_ms))?;
    Ok(())
}
