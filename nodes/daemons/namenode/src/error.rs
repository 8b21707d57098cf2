//! Errors from a NameNode and from the commands that set one up.

use hadal_env::DiskError;
use hadal_proto::{DecodeError, Fault};
use hadal_types::{ClusterId, FormatRange, FormatTooOld, FormatVersion};
use store_fsimage::ImageError;
use store_journal::JournalError;
use store_record::RecordError;
use thiserror::Error;

/// An error that prevents a NameNode from starting or forces it to stop.
#[derive(Debug, Error)]
pub enum RunError {
    /// The directory cannot be used.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Another process is using the directory.
    #[error("{dir} is in use by another process: stop it, or give this NameNode another directory")]
    Locked {
        /// The path of the locked directory.
        dir: String,
    },
    /// The directory does not contain a namespace.
    #[error(
        "{dir} is not formatted: check that its disk is mounted. If the disk is new, run `hadal namenode -firstStart`, which joins an existing cluster as -bootstrapStandby does, or creates the one that `hadal init` has requested"
    )]
    NotFormatted {
        /// The path of the NameNode's directory.
        dir: String,
    },
    /// The directory was written by software that is too new or too old.
    #[error(
        "{dir} uses format version {found}, but this software supports {readable}: {remedy}",
        remedy = .readable.remedy_for(*.found)
    )]
    Version {
        /// The path of the NameNode's directory.
        dir: String,
        /// The format version found in the directory.
        found: FormatVersion,
        /// The format versions that this software can read.
        readable: FormatRange,
    },
    /// The directory's format is too old, and the journal did not show that the cluster has been
    /// upgraded.
    #[error(
        "{dir}: {reason}. If that has been done on another NameNode, start the JournalNodes first"
    )]
    NotUpgraded {
        /// The path of the NameNode's directory.
        dir: String,
        /// The version in its identity file.
        reason: FormatTooOld,
    },
    /// Continuing would run the cluster on a format that is too old.
    #[error("{subject}: {reason}")]
    TooOld {
        /// The image, namespace or peer that has this format.
        subject: String,
        /// The version that was found, and how to upgrade it.
        reason: FormatTooOld,
    },
    /// The shared edits directory cannot be read.
    #[error(transparent)]
    SharedEdits(#[from] JournalError),
    /// A rollback was interrupted, so the journal may not exist.
    #[error(
        "{dir}: the rollback of a rolling upgrade was interrupted: run `hadal namenode -rollingUpgrade rollback` again"
    )]
    RollbackUnfinished {
        /// The path of the NameNode's directory.
        dir: String,
    },
    /// The process's network endpoint is closed, so clients can no longer connect.
    #[error(
        "cannot accept connections because this process's network endpoint is closed: restart the NameNode"
    )]
    EndpointClosed,
    /// The thread that renews the lease or writes the journal could not be started.
    #[error("cannot start a NameNode thread: {reason}")]
    Thread {
        /// The reason the thread could not be started.
        reason: String,
    },
    /// The identity file is unreadable.
    #[error(
        "{path}: the namespace identity is corrupt ({description}); restore the file from a backup or from the other NameNode"
    )]
    Damaged {
        /// The path of the corrupt file.
        path: String,
        /// A description of the corruption.
        description: String,
    },
    /// A record file could not be read or written.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// No image could be loaded.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// An edit in the journal cannot be decoded.
    #[error(
        "cannot decode edit {txid} in the journal: {source}; it was either written by a newer version or corrupted in a way that its checksum does not detect"
    )]
    Edit {
        /// The txid of the edit.
        txid: u64,
        /// The decoding error.
        source: DecodeError,
    },
    /// The journal is missing edits that follow the image.
    #[error(
        "There appears to be a gap in the edit log. We expected txid {expected}, but the JournalNodes ({asked}) have none up to txid {end}; restore the missing segments on a JournalNode or start from a newer image"
    )]
    Gap {
        /// The first missing txid.
        expected: u64,
        /// The last txid of the recovered log.
        end: u64,
        /// The JournalNodes that were queried.
        asked: String,
    },
    /// The journal ends before the last edit in the local image.
    #[error(
        "the journal ends at txid {end}, but this NameNode is at txid {applied}: if the JournalNodes were restored from a backup, put their newer data back; if the journal is new, run `hadal namenode -initializeSharedEdits` once. Keep this NameNode's directory, which may hold the only copy of the later edits"
    )]
    JournalBehind {
        /// The last txid applied by this NameNode.
        applied: u64,
        /// The last txid of the recovered log.
        end: u64,
    },
    /// Another NameNode replaced an edit that this one had applied. The role loop handles this by
    /// reloading the namespace.
    #[error("another NameNode has replaced edit {txid}, which this NameNode had applied")]
    Diverged {
        /// The first txid that differs.
        txid: u64,
    },
    /// An image has invalid contents.
    #[error("cannot load the image at txid {txid}: {description}")]
    BrokenImage {
        /// The txid of the image.
        txid: u64,
        /// A description of the problem.
        description: String,
    },
}

/// An error from formatting. Nothing was changed unless the message says otherwise.
#[derive(Debug, Error)]
pub enum FormatError {
    /// The directory cannot be used or already holds a namespace.
    #[error(transparent)]
    Run(#[from] RunError),
    /// A namespace already exists.
    #[error(
        "{dir} already holds a namespace, so it needs no formatting: start the NameNode. To create a new cluster, give all nodes new directories"
    )]
    Exists {
        /// The path of the NameNode's directory.
        dir: String,
    },
    /// The directory has images, but no identity file.
    #[error(
        "{dir} holds images, but no VERSION file: restore that file from a backup, or run `hadal namenode -bootstrapStandby` if another NameNode is running"
    )]
    HoldsImages {
        /// The path of the NameNode's directory.
        dir: String,
    },
    /// The journal belongs to another namespace, for example after this NameNode has lost its disk.
    #[error(
        "{holder} already holds the journal of cluster {cluster}, and nothing was changed: to join that cluster, run `hadal namenode -bootstrapStandby`, or restore a backup if no other NameNode is left. To create a new cluster, give the journal new directories"
    )]
    JournalExists {
        /// The JournalNode or shared directory that has the journal.
        holder: String,
        /// The ID of the cluster that the journal belongs to.
        cluster: ClusterId,
    },
    /// The shared directory could not be formatted.
    #[error("the shared directory {dir} could not be formatted: {reason}")]
    Shared {
        /// The path of the shared directory.
        dir: String,
        /// The reason formatting failed.
        reason: String,
    },
    /// A JournalNode could not be formatted.
    #[error(
        "JournalNode {name} at {address} could not be formatted: {reason}; all JournalNodes must be running to format a cluster"
    )]
    Journalnode {
        /// The JournalNode's name.
        name: String,
        /// The JournalNode's address.
        address: String,
        /// The reason formatting failed.
        reason: String,
    },
    /// Too few JournalNodes could be formatted to start a new journal.
    #[error("a majority of the JournalNodes must be up: {reasons}")]
    NoMajority {
        /// Each JournalNode that was not formatted, with the reason.
        reasons: String,
    },
}

/// An error from recovering a corrupt namespace. Nothing was changed unless the error is
/// [`Self::JournalNotStarted`]. In that case, the image has been saved, and running
/// `-initializeSharedEdits -force` completes the recovery.
#[derive(Debug, Error)]
pub enum RecoverError {
    /// The directory cannot be used, no image passes verification, or the journal ends before the
    /// image.
    #[error(transparent)]
    Run(#[from] RunError),
    /// Fewer than a majority of the JournalNodes are available, or the shared directory cannot be
    /// claimed.
    #[error(
        "the journal could not be claimed (see the log for details): a majority of JournalNodes must be up, and all NameNodes must be stopped"
    )]
    NotClaimed,
    /// The image of the recovered namespace could not be saved.
    #[error("cannot save the namespace up to the point of corruption: {0}")]
    NotSaved(Fault),
    /// The new journal could not be started.
    #[error(
        "the namespace was saved up to the point of corruption, but a new journal could not be started: {0}"
    )]
    JournalNotStarted(#[from] InitializeError),
}

/// An error from rolling back a rolling upgrade. The rollback can be retried.
#[derive(Debug, Error)]
pub enum RollbackError {
    /// The directory cannot be used, or the rollback image cannot be read. Nothing was changed.
    #[error(transparent)]
    Run(#[from] RunError),
    /// Another NameNode is running. Nothing was changed.
    #[error("NameNode {name} is running: stop all NameNodes, then run this command again")]
    Running {
        /// The name of the running NameNode.
        name: String,
    },
    /// No upgrade is in progress, or this NameNode does not have its rollback image. Nothing was
    /// changed.
    #[error(
        "{dir} has no rollback image: either no rolling upgrade is in progress, or this NameNode was down when the upgrade was prepared, in which case try the other NameNode"
    )]
    NoImage {
        /// The path of the image directory.
        dir: String,
    },
    /// The rollback image has a format that this release does not run on. Nothing was changed.
    #[error(
        "the rollback image has format version {found}, so the release that ran before the upgrade must restore it: install that release on all hosts, and run this command again"
    )]
    Converted {
        /// The format version of the rollback image.
        found: FormatVersion,
    },
    /// Another NameNode has already performed the rollback. Nothing was changed.
    #[error(
        "the rolling upgrade was already rolled back on another NameNode: start that NameNode, then run `hadal namenode -bootstrapStandby -force` for this one"
    )]
    AlreadyRolledBack,
    /// The journal is unreachable. Nothing was changed.
    #[error(transparent)]
    NoJournal(#[from] FormatError),
    /// A new journal could not be started.
    #[error(
        "a new journal could not be started, and the old one may be gone: {0}; run this command again"
    )]
    JournalNotStarted(#[from] InitializeError),
}

/// An error from converting an old cluster. The conversion can be retried.
#[derive(Debug, Error)]
pub enum ConvertError {
    /// The directory cannot be used, or the namespace cannot be loaded.
    #[error(transparent)]
    Run(#[from] RunError),
    /// Another NameNode is running in the old format. Nothing was changed.
    #[error(
        "NameNode {name} is running: stop all nodes of the old release, then run this command again"
    )]
    Running {
        /// The name of the running NameNode.
        name: String,
    },
    /// Too few JournalNodes run this release, or the shared directory cannot be claimed.
    #[error(
        "the journal could not be claimed (see the log for details): start the JournalNodes with this release, then run this command again"
    )]
    NotClaimed,
    /// A JournalNode runs an older release, which would spoil its directory for a rollback.
    #[error(
        "JournalNode {name} runs an older release: restart it with this one, then run this command again"
    )]
    OldJournalnode {
        /// The name of the JournalNode.
        name: String,
    },
    /// The journal did not commit an edit.
    #[error("cannot write to the journal: {reason}; run this command again")]
    NotCommitted {
        /// Why the edit is not known to be committed.
        reason: String,
    },
    /// The rollback image is missing. This run has not converted anything.
    #[error(
        "{dir} has no rollback image for the open upgrade: fix any error in the log and run this command again, or run it on another NameNode, or finalize that upgrade with the old release"
    )]
    NoRollbackImage {
        /// The path of the image directory.
        dir: String,
    },
    /// The namespace is converted, but has no image in the new format yet.
    #[error("cannot save the converted namespace: {0}; run this command again")]
    NotSaved(Fault),
}

/// An error from starting a new journal that continues from an image. After the error, the journal
/// is either empty or unchanged.
#[derive(Debug, Error)]
pub enum InitializeError {
    /// The directory cannot be used.
    #[error(transparent)]
    Run(#[from] RunError),
    /// The journal could not be formatted.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// A journal already exists.
    #[error(
        "the journal already holds edits up to txid {end} and was left unchanged: it needs no initialization, so start the NameNodes. To replace the journal, move its directories aside first"
    )]
    HoldsEdits {
        /// The last txid in the existing journal.
        end: u64,
    },
    /// There is no image to start from.
    #[error(
        "{dir} has no image, so the namespace would be empty: save one first (`hadal dfsadmin -safemode enter`, `-saveNamespace`), or restore one from a backup"
    )]
    NoImage {
        /// The NameNode's directory.
        dir: String,
    },
    /// Only the operator knows whether the image lacks revocations.
    #[error(
        "the image holds {count} S3 access keys, so the journal was not started: run this again with `--access-keys keep` if the image has all edits, as in a planned move, or with `--access-keys revoke` if lost edits may have revoked a key"
    )]
    HoldsAccessKeys {
        /// The number of keys in the image.
        count: usize,
    },
    /// The journal did not accept the first segment.
    #[error("cannot start the journal after txid {txid}: {reason}")]
    JournalNotStarted {
        /// The txid of the image.
        txid: u64,
        /// The reason the segment could not be started.
        reason: String,
    },
}

/// An error from fetching an image. Any partial files have been removed.
#[derive(Debug, Error)]
pub enum FetchError {
    /// The other NameNode rejected the request, or the local disk failed.
    #[error("cannot fetch an image from {name}: {fault}")]
    Refused {
        /// The name of the other NameNode.
        name: String,
        /// The rejection or local disk error.
        fault: Fault,
    },
    /// The other NameNode did not respond, or the connection broke on every attempt.
    #[error("cannot fetch an image from {name} at {address}: {reason}; is it running?")]
    Unreachable {
        /// The name of the other NameNode.
        name: String,
        /// The address of the other NameNode.
        address: String,
        /// The error from the last attempt.
        reason: String,
    },
}

/// An error from bootstrapping a NameNode from another one.
#[derive(Debug, Error)]
pub enum BootstrapError {
    /// The directory cannot be used.
    #[error(transparent)]
    Run(#[from] RunError),
    /// A namespace already exists.
    #[error(
        "{dir} already holds a namespace: start the NameNode. If it has to be bootstrapped again, move the directory aside first"
    )]
    Exists {
        /// The path of the NameNode's directory.
        dir: String,
    },
    /// No other NameNode responded.
    #[error("no other NameNode to bootstrap from: {reasons}")]
    NoNamenode {
        /// Each NameNode that was tried, with the reason it failed.
        reasons: String,
    },
    /// The image could not be fetched.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// The journal no longer holds the edits that follow the image.
    #[error(
        "Unable to read transaction ids {from}-{to} from the JournalNodes ({asked}), which are needed after image {image}; save the namespace on the other NameNode and try again"
    )]
    MissingEdits {
        /// The image's txid.
        image: u64,
        /// The first missing txid.
        from: u64,
        /// The last required txid.
        to: u64,
        /// The JournalNodes that were queried.
        asked: String,
    },
}

/// Exit code when a majority of JournalNodes hold a different namespace than this NameNode's
/// directory.
pub const EXIT_REFUSED: i32 = 76;
