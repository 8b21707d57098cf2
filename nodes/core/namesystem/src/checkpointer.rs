//! Decides when a NameNode saves an image, to which NameNodes it uploads it, and whose images it accepts. The driver
//! saves, sends and receives.
//!
//! Some rules differ from HDFS, to avoid endless checkpoints:
//!
//! * Every clock starts when work is complete. So an image that took longer than the period is not followed by another
//!   one at once.
//! * Saving and uploading are separate. A failed upload is tried again with the same image, after a back-off of that
//!   target. It never causes another image, and a NameNode that is down costs the others nothing.
//! * A refusal is an answer, not a failure: a NameNode with an image as new needs none.
//!
//! With two NameNodes the standby uploads what it saves. With more, one of them is the *primary checkpointer*. A
//! successful upload makes it so, and any other answer ends it. The others save images too, but upload only if they
//! have neither uploaded nor received one for the quiet period.

use alloc::vec::Vec;
use hadal_types::{Tick, TxId};

/// Shortest time between two checks.
const CHECK_MIN_MS: u64 = 1_000;
/// Doublings after which the back-off stops growing.
const BACKOFF_MAX: u32 = 10;

/// Settings, with HDFS's defaults.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CheckpointConfig {
    /// Edits after which an image is due (`dfs.namenode.checkpoint.txns`).
    pub txns: u64,
    /// Milliseconds after which an image is due if there was any edit (`dfs.namenode.checkpoint.period`).
    pub period_ms: u64,
    /// Time between two checks in milliseconds; at most the period (`dfs.namenode.checkpoint.check.period`).
    pub check_ms: u64,
    /// The quiet period in percent of the period (`dfs.namenode.checkpoint.check.quiet-multiplier` 1.5).
    pub quiet_percent: u64,
}

impl Default for CheckpointConfig {
    fn default() -> Self {
        Self {
            txns: 1_000_000,
            period_ms: 3_600_000,
            check_ms: 60_000,
            quiet_percent: 150,
        }
    }
}

/// What the driver is to do next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CheckpointOrder {
    /// Save an image of everything applied. The result goes to [`Checkpointer::handle_saved`] or
    /// [`Checkpointer::handle_save_failed`].
    Save,
    /// Send image `txid` to these NameNodes, all at the same time. Each result goes to
    /// [`Checkpointer::handle_uploaded`].
    Upload {
        /// The newest image here.
        txid: TxId,
        /// Indices of the other NameNodes.
        targets: Vec<usize>,
    },
}

/// How an upload to one NameNode ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UploadOutcome {
    /// It is durable and published there.
    Published,
    /// The NameNode already has an image as new, of this txid.
    HasOne(TxId),
    /// The NameNode wants no image now. Offer one again after this many milliseconds.
    Later(u64),
    /// The NameNode did not answer, or the transfer failed.
    Failed,
    /// Cancelled here, because the role changed.
    Cancelled,
}

/// Why an image that another NameNode offers is refused. Neither reason is an error for the sender.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unwanted {
    /// This NameNode already has an image as new, of this txid.
    HasOne(TxId),
    /// The last image that arrived is too recent. Worth another offer after this many milliseconds.
    TooFresh(u64),
}

/// What is known of another NameNode's images.
#[derive(Clone, Debug)]
struct Target {
    /// The newest image that it has, as far as known.
    has: TxId,
    not_before: Tick,
    failures: u32,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Work {
    Saving,
    /// Uploads that have not ended yet.
    Uploading(Vec<usize>),
}

/// The checkpoint policy of one NameNode.
#[derive(Clone, Debug)]
pub struct Checkpointer {
    config: CheckpointConfig,
    /// Newest image here.
    image: TxId,
    /// When that image was saved or arrived, or when the role began.
    image_at: Tick,
    /// When an own upload last succeeded, another NameNode's image last arrived, or the role began.
    upload_at: Tick,
    /// When the last image arrived from another NameNode.
    received_at: Option<Tick>,
    primary: bool,
    targets: Vec<Target>,
    work: Option<Work>,
    next_check: Tick,
    save_failures: u32,
    prevented_until: Tick,
    cancelled: u64,
}

impl Checkpointer {
    /// A policy that orders nothing before [`Self::handle_standby`]. `targets` is the number of other NameNodes.
    #[must_use]
    pub fn new(config: CheckpointConfig, targets: usize) -> Self {
        let target = Target {
            has: TxId(0),
            not_before: Tick::default(),
            failures: 0,
        };
        Self {
            config,
            image: TxId(0),
            image_at: Tick::default(),
            upload_at: Tick::default(),
            received_at: None,
            primary: false,
            targets: alloc::vec![target; targets],
            work: None,
            next_check: Tick::NEVER,
            save_failures: 0,
            prevented_until: Tick::default(),
            cancelled: 0,
        }
    }

    /// This NameNode is a standby from now on, with `image` the newest on its disk. All clocks start now, so that
    /// nothing is due at once.
    pub fn handle_standby(&mut self, now: Tick, image: TxId) {
        self.image = self.image.max(image);
        self.image_at = now;
        self.upload_at = now;
        self.primary = false;
        self.work = None;
        self.save_failures = 0;
        for target in &mut self.targets {
            target.has = target.has.max(self.image);
            target.not_before = now;
            target.failures = 0;
        }
        self.schedule_check(now);
    }

    /// This NameNode is no longer a standby. Nothing more is ordered, and the driver should cancel what is under way.
    pub fn handle_role_ended(&mut self) {
        self.next_check = Tick::NEVER;
    }

    /// A failover is likely: nothing starts before `until`.
    pub fn prevent(&mut self, until: Tick) {
        self.prevented_until = self.prevented_until.max(until);
    }

    /// The next thing to do. `applied` is the last edit applied here.
    pub fn poll_order(&mut self, now: Tick, applied: TxId) -> Option<CheckpointOrder> {
        if self.work.is_some() || self.next_check == Tick::NEVER || now < self.prevented_until {
            return None;
        }
        if let Some(targets) = self.due_uploads(now) {
            self.work = Some(Work::Uploading(targets.clone()));
            return Some(CheckpointOrder::Upload {
                txid: self.image,
                targets,
            });
        }
        if now < self.next_check {
            return None;
        }
        self.schedule_check(now);
        let edits = applied.0.saturating_sub(self.image.0);
        let due = edits >= self.config.txns || now.ms_since(self.image_at) >= self.config.period_ms;
        // Without new edits the last image is still good.
        if edits == 0 || !due {
            return None;
        }
        self.work = Some(Work::Saving);
        Some(CheckpointOrder::Save)
    }

    /// When [`Self::poll_order`] may have something next, if nothing else happens.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Tick> {
        if self.work.is_some() || self.next_check == Tick::NEVER {
            return None;
        }
        Some(self.next_check.max(self.prevented_until))
    }

    fn check_ms(&self) -> u64 {
        let check = self.config.check_ms.min(self.config.period_ms);
        check.max(CHECK_MIN_MS)
    }

    fn schedule_check(&mut self, now: Tick) {
        self.next_check = now.after_ms(self.check_ms());
    }

    fn backoff_ms(&self, failures: u32) -> u64 {
        let check = self.check_ms();
        let backoff = check.saturating_mul(1 << failures.min(BACKOFF_MAX));
        backoff.min(self.config.period_ms.max(check))
    }

    fn quiet_ms(&self) -> u64 {
        self.config
            .period_ms
            .saturating_mul(self.config.quiet_percent)
            / 100
    }

    /// Whether this NameNode is the primary checkpointer, which uploads its images.
    #[must_use]
    pub fn is_primary(&self) -> bool {
        self.primary || self.targets.len() == 1
    }

    fn due_uploads(&self, now: Tick) -> Option<Vec<usize>> {
        if !self.is_primary() && now.ms_since(self.upload_at) < self.quiet_ms() {
            return None;
        }
        let due: Vec<usize> = (0..self.targets.len())
            .filter(|at| {
                let target = &self.targets[*at];
                target.has < self.image && target.not_before <= now
            })
            .collect();
        (!due.is_empty()).then_some(due)
    }

    /// The ordered image is published here.
    pub fn handle_saved(&mut self, now: Tick, txid: TxId) {
        self.work = None;
        self.save_failures = 0;
        self.note_image(now, txid);
        self.schedule_check(now);
    }

    /// An image was made here by an operator's order (`-saveNamespace`), not by this policy.
    pub fn note_image(&mut self, now: Tick, txid: TxId) {
        self.image = self.image.max(txid);
        self.image_at = now;
    }

    /// The ordered image could not be saved.
    pub fn handle_save_failed(&mut self, now: Tick) {
        self.work = None;
        self.next_check = now.after_ms(self.backoff_ms(self.save_failures));
        self.save_failures += 1;
    }

    /// The work under way was cancelled. This does not delay the next.
    pub fn handle_cancelled(&mut self) {
        self.cancelled += 1;
        self.work = None;
    }

    /// An upload ended.
    pub fn handle_uploaded(
        &mut self,
        now: Tick,
        number: usize,
        txid: TxId,
        outcome: UploadOutcome,
    ) {
        if let Some(Work::Uploading(left)) = &mut self.work {
            left.retain(|other| *other != number);
            if left.is_empty() {
                self.work = None;
                // If an image became due meanwhile, do not wait a whole check period for it. But order nothing once the
                // role has ended: the driver would cancel such an upload at once, and get the order again without end.
                if self.next_check != Tick::NEVER {
                    self.next_check = self.next_check.min(now.after_ms(self.check_ms()));
                }
            }
        }
        let backoff = self.backoff_ms(self.targets[number].failures);
        let check = self.check_ms();
        let target = &mut self.targets[number];
        match outcome {
            UploadOutcome::Published => {
                target.has = target.has.max(txid);
                target.failures = 0;
                self.primary = true;
                self.upload_at = now;
            }
            UploadOutcome::HasOne(has) => {
                target.has = target.has.max(has).max(txid);
                target.failures = 0;
                self.primary = false;
            }
            UploadOutcome::Later(wait_ms) => {
                target.not_before = now.after_ms(wait_ms.max(check));
                target.failures = 0;
                self.primary = false;
            }
            UploadOutcome::Failed => {
                target.not_before = now.after_ms(backoff);
                target.failures += 1;
            }
            UploadOutcome::Cancelled => {}
        }
    }

    /// Another NameNode offers image `txid`. To be asked before any byte of it is sent.
    ///
    /// # Errors
    /// [`Unwanted`] if the image is refused.
    pub fn judge(&self, now: Tick, txid: TxId) -> Result<(), Unwanted> {
        if txid <= self.image {
            return Err(Unwanted::HasOne(self.image));
        }
        // As in HDFS: not before three quarters of the period, unless it has many new edits.
        let fresh_ms = self.config.period_ms / 4 * 3;
        if let Some(received) = self.received_at
            && now.ms_since(received) < fresh_ms
            && txid.0 - self.image.0 < self.config.txns
        {
            return Err(Unwanted::TooFresh(fresh_ms - now.ms_since(received)));
        }
        Ok(())
    }

    /// Another NameNode's image was published here. It replaces an own one, and its sender uploads it to the others as
    /// well.
    pub fn handle_received(&mut self, now: Tick, txid: TxId) {
        self.note_image(now, txid);
        self.received_at = Some(now);
        self.upload_at = now;
        self.primary = false;
        for target in &mut self.targets {
            target.has = target.has.max(txid);
        }
    }

    /// The newest image here.
    #[must_use]
    pub fn image(&self) -> TxId {
        self.image
    }

    /// How often work was cancelled by a role change.
    #[must_use]
    pub fn cancelled(&self) -> u64 {
        self.cancelled
    }
}

#[cfg(test)]
mod tests;
