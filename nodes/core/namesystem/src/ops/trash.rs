//! The trash emptier. The active NameNode periodically makes a pass over every user's trash, in
//! which it deletes expired checkpoints and turns `Current` into a new one. It writes only ordinary
//! edits, and a pass that a failover interrupts needs no recovery.

use super::rename::Options;
use crate::caller::Caller;
use crate::context::Context;
use crate::namesystem::Namesystem;
use crate::output::Event;
use crate::path::Resolved;
use crate::tree::{Entry, Tree};
use alloc::format;
use alloc::string::String;
use hadal_proto::Fault;
use hadal_proto::trash::{self, CURRENT, CheckpointTime, HOMES};
use hadal_types::{HaState, Planted, Tick, TxId};

/// The trash interval of a new cluster.
const DEFAULT_INTERVAL_MS: u64 = 24 * 3_600_000;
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
    pub(crate) last_edit: TxId,
}

/// A position in a pass. It holds names, so it stays valid however the tree changes.
#[derive(Default)]
struct Cursor {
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
    /// Moves toward the next entry that needs an edit.
    fn advance(&mut self, tree: &Tree, has_expired: impl Fn(CheckpointTime) -> bool) -> Step {
        for _ in 0..ENTRIES_PER_STEP {
            let next = match self.user.as_str() {
                "" => None,
                user => entry_after(tree, &trash::root_of(user), &self.entry),
            };
            let Some(entry) = next else {
                self.entry.clear();
                let Some(home) = entry_after(tree, HOMES, &self.user) else {
                    self.user.clear();
                    return Step::EndPass;
                };
                self.user = home.name().into();
                continue;
            };
            let (name, inode) = (entry.name(), entry.inode);
            self.entry = name.into();
            if !inode.is_dir() {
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

impl Namesystem {
    /// Returns how long checkpoints are kept, or 0 if the trash is off.
    pub(super) fn trash_interval_ms(&self) -> u64 {
        match self.config.trash_interval_ms {
            Some(interval_ms) => interval_ms,
            // Users of an imported cluster may rely on a trash that nothing has ever emptied.
            None if self.state.format.is_trash_opt_in => 0,
            None => DEFAULT_INTERVAL_MS,
        }
    }

    pub(crate) fn start_trash_emptier(&mut self, now: Tick, wall_ms: u64) {
        self.trash = TrashEmptier {
            next_step: self.next_trash_pass(now, wall_ms),
            clocks: (now, wall_ms),
            ..TrashEmptier::default()
        };
    }

    fn next_trash_pass(&self, now: Tick, wall_ms: u64) -> Tick {
        let period_ms = match (self.trash_interval_ms(), self.config.trash_checkpoint_ms) {
            (0, _) => return Tick::NEVER,
            (interval_ms, 0) => interval_ms,
            (interval_ms, checkpoint_ms) => checkpoint_ms.min(interval_ms),
        };
        // Passes are aligned to the wall clock, so that frequent failovers cannot postpone them.
        now.after_ms(period_ms - wall_ms % period_ms)
    }

    pub(crate) fn trash_timeout(&self) -> Option<Tick> {
        let can_run = self.ha == HaState::Active
            && self.trash.next_step < Tick::NEVER
            && self.committed() >= self.trash.last_edit
            && !self.blocks.in_safe_mode();
        can_run.then_some(self.trash.next_step)
    }

    /// Runs one step of the emptier, if one is due. A step makes or deletes at most one checkpoint.
    pub(crate) fn empty_trash(&mut self, now: Tick, wall_ms: u64) {
        if self.trash_timeout().is_none_or(|due| due > now) {
            return;
        }
        let interval_ms = self.trash_interval_ms();
        let (then, then_ms) = core::mem::replace(&mut self.trash.clocks, (now, wall_ms));
        let gained_ms = wall_ms.saturating_sub(then_ms + now.ms_since(then));
        if gained_ms > CLOCK_JUMP_MS && !Planted::TrustClockJumps.is_on() {
            // Checkpoints now look older than they are. Wait until even the newest has expired.
            self.trash.hold_until = now.after_ms(interval_ms);
        }
        let may_delete = now >= self.trash.hold_until;
        let step = self.trash.cursor.advance(&self.state.tree, |time| {
            may_delete && time.has_expired(wall_ms, interval_ms)
        });
        self.trash.next_step = match step {
            Step::EndPass => self.next_trash_pass(now, wall_ms),
            _ => now.after_ms(STEP_PAUSE_MS),
        };

        let root = trash::root_of(&self.trash.cursor.user);
        let path = format!("{root}/{}", self.trash.cursor.entry);
        // The NameNode needs no permission walk, so these operations finish immediately.
        let caller = Caller::superuser(self.config.superuser.clone());
        let context = Context::internal(now, wall_ms, &caller);
        let outcome = match step {
            Step::Checkpoint => self.checkpoint_trash(context, &root, &path),
            Step::Delete => self.delete(context, &path, true, None).map(drop),
            Step::Pause | Step::EndPass => return,
        };
        self.trash.last_edit = self.applied();
        match (outcome, step) {
            (Err(fault), _) => self.event(Event::TrashSkipped {
                path,
                reason: fault.message,
            }),
            (Ok(()), Step::Delete) => self.event(Event::TrashDeleted { path }),
            (Ok(()), _) => {}
        }
    }

    fn checkpoint_trash(
        &mut self,
        context: Context<'_>,
        root: &str,
        current: &str,
    ) -> Result<(), Fault> {
        let mut paths =
            trash::checkpoint_names(context.wall_ms).map(|name| format!("{root}/{name}"));
        let Some(checkpoint) = paths.find(|path| lookup(&self.state.tree, path).is_none()) else {
            // The next pass has other names to choose from.
            return Ok(());
        };
        let options = Options {
            overwrite: false,
            to_trash: false,
        };
        self.rename(context, current, &checkpoint, options, None)?;
        // Mark the name as UTC. If a failover loses this edit, the checkpoint is only kept longer.
        self.set_times(context, &checkpoint, None, Some(context.wall_ms))?;
        Ok(())
    }
}
