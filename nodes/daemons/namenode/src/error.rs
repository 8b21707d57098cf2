//! Errors of a NameNode, and of the commands that set one up.

use hadal_env::DiskError;
use hadal_proto::{DecodeError, Fault};
use hadal_types::{FormatRange, FormatVersion};
use store_fsimage::ImageError;
use store_record::RecordError;
use thiserror::Error;

/// Why a NameNode could not start, or stopped.
#[derive(Debug, Error)]
pub enum RunError {
    /// The directory cannot be used.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Another process serves the directory.
    #[error("{dir} is in use by another process: stop it, or give this NameNode another directory")]
    Locked {
        /// Which directory.
        dir: String,
    },
    /// There is no namespace in the directory.
    #[error("{dir} is not formatted: run `hadal namenode -format` once for a new cluster")]
    NotFormatted {
        /// Which directory.
        dir: String,
    },
    /// The directory was written by software that is too new, or too old.
    #[error(
        "{dir} is stored in format version {found}, and this software reads {readable}: start the software that wrote it"
    )]
    Version {
        /// Which directory.
        dir: String,
        /// The version found.
        found: FormatVersion,
        /// What this software reads.
        readable: FormatRange,
    },
    /// A rollback was interrupted: there may be no journal.
    #[error(
        "{dir}: a rolling upgrade is being taken back, and that was interrupted: repeat `hadal namenode -rollingUpgrade rollback`"
    )]
    RollbackUnfinished {
        /// Which directory.
        dir: String,
    },
    /// The network endpoint of the process is closed, so no client can connect any more.
    #[error(
        "no connections are accepted any more: the network endpoint of this process is closed; start it again"
    )]
    EndpointClosed,
    /// A thread could not be started, so nobody would renew the lease or write the journal.
    #[error("a thread of the NameNode does not start: {reason}")]
    Thread {
        /// Why.
        reason: String,
    },
    /// The identity cannot be read.
    #[error(
        "{path}: the identity of the namespace is damaged ({what}); restore the file from a backup or from the other NameNode"
    )]
    Damaged {
        /// Which file.
        path: String,
        /// What was found.
        what: String,
    },
    /// A small record failed.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// No image could be loaded.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// An edit of the journal cannot be decoded.
    #[error(
        "edit {txid} of the journal cannot be decoded: {source}; it was written by a newer version, or is damaged in a way its checksum does not show"
    )]
    Edit {
        /// Which.
        txid: u64,
        /// Why.
        source: DecodeError,
    },
    /// The journal does not hold what the image needs.
    #[error(
        "There appears to be a gap in the edit log. We expected txid {expected}, but the JournalNodes ({asked}) have none up to txid {end}; restore the missing segments on a JournalNode or start from a newer image"
    )]
    Gap {
        /// First missing.
        expected: u64,
        /// End of the recovered log.
        end: u64,
        /// Who was asked.
        asked: String,
    },
    /// The journal ends before what the image here holds.
    #[error(
        "the journal ends at txid {end}, this NameNode is at txid {applied}: if the JournalNodes were restored from a backup, bring their newer data back, or have this NameNode take the older state of another one (`hadal namenode -bootstrapStandby -force`); if the journal is new, run `hadal namenode -initializeSharedEdits` once"
    )]
    JournalBehind {
        /// Last edit applied here.
        applied: u64,
        /// End of the recovered log.
        end: u64,
    },
    /// An image is broken inside.
    #[error("image at txid {txid} cannot be loaded: {what}")]
    BrokenImage {
        /// Which.
        txid: u64,
        /// Why.
        what: String,
    },
}

/// Formatting failed; nothing was changed unless the message says so.
#[derive(Debug, Error)]
pub enum FormatError {
    /// The directory cannot be used, or holds a namespace.
    #[error(transparent)]
    Run(#[from] RunError),
    /// There is a namespace already.
    #[error("{dir} already holds a namespace: pass -force to give it up")]
    Exists {
        /// Which directory.
        dir: String,
    },
    /// The shared directory could not be formatted.
    #[error("the shared directory {dir} could not be formatted: {reason}")]
    Shared {
        /// Which.
        dir: String,
        /// Why.
        reason: String,
    },
    /// A JournalNode could not be formatted.
    #[error(
        "JournalNode {name} at {address} could not be formatted: {reason}; all JournalNodes must be up while a cluster is formatted"
    )]
    Journalnode {
        /// Who.
        name: String,
        /// Where.
        address: String,
        /// Why.
        reason: String,
    },
    /// Too few JournalNodes could be formatted for a new history of the namespace.
    #[error("a majority of the JournalNodes must be up: {reasons}")]
    NoMajority {
        /// Those that were not formatted, each with the reason.
        reasons: String,
    },
}

/// A damaged namespace could not be recovered. Nothing was changed, except with [`Self::NotBegun`]: then the image is saved, and
/// `-initializeSharedEdits -force` completes the recovery.
#[derive(Debug, Error)]
pub enum RecoverError {
    /// The directory cannot be used, no image verifies, or the journal ends before the image.
    #[error(transparent)]
    Run(#[from] RunError),
    /// No majority of JournalNodes, or a shared directory that cannot be claimed.
    #[error(
        "the journal could not be claimed; the log says why: a majority of JournalNodes must be up, and every NameNode stopped"
    )]
    NotClaimed,
    /// The image of what was read could not be saved.
    #[error("the namespace up to the damage could not be saved: {0}")]
    NotSaved(Fault),
    /// The new journal could not be begun.
    #[error("the namespace up to the damage is saved, but no journal was begun behind it: {0}")]
    NotBegun(#[from] InitializeError),
}

/// A rolling upgrade could not be taken back. It can be tried again.
#[derive(Debug, Error)]
pub enum RollbackError {
    /// The directory cannot be used, or the image for the rollback cannot be read. Nothing was changed.
    #[error(transparent)]
    Run(#[from] RunError),
    /// Another NameNode runs. Nothing was changed.
    #[error("NameNode {name} is running: stop all NameNodes, then repeat this command")]
    Running {
        /// Which.
        name: String,
    },
    /// No upgrade is open, or its image is not here. Nothing was changed.
    #[error(
        "{dir} has no image for a rollback: either no rolling upgrade is open, or this NameNode was not running when it was prepared; then try the other one"
    )]
    NoImage {
        /// The directory of the images.
        dir: String,
    },
    /// Another NameNode has done it. Nothing was changed.
    #[error(
        "the rolling upgrade was taken back already, on another NameNode: start that one, and run `hadal namenode -bootstrapStandby -force` for this one"
    )]
    TakenBack,
    /// The journal cannot be reached. Nothing was changed.
    #[error(transparent)]
    NoJournal(#[from] FormatError),
    /// The journal could not be begun anew.
    #[error("the old journal may be gone, and a new one was not begun: {0}; repeat this command")]
    NotBegun(#[from] InitializeError),
}

/// A journal could not be begun after an image. It is empty or unchanged.
#[derive(Debug, Error)]
pub enum InitializeError {
    /// The directory cannot be used.
    #[error(transparent)]
    Run(#[from] RunError),
    /// The journal could not be formatted.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// There is a journal already.
    #[error(
        "the journal holds edits up to txid {end} already, and keeps them: pass -force to give them up"
    )]
    HoldsEdits {
        /// Its end.
        end: u64,
    },
    /// There is no image to begin after.
    #[error(
        "{dir} has no image, so the namespace would be empty: save one first (`hadal dfsadmin -safemode enter`, `-saveNamespace`), or pass -force to begin with nothing"
    )]
    NoImage {
        /// The NameNode's directory.
        dir: String,
    },
    /// The journal did not take the first segment.
    #[error("the journal behind txid {txid} could not be begun: {reason}")]
    NotBegun {
        /// The image's.
        txid: u64,
        /// Why.
        reason: String,
    },
}

/// No image could be fetched. Partial files were removed.
#[derive(Debug, Error)]
pub enum FetchError {
    /// The other NameNode refused, or the disk here failed.
    #[error("no image from {name}: {fault}")]
    Refused {
        /// Who.
        name: String,
        /// What it said.
        fault: Fault,
    },
    /// It does not answer, or the connection broke at each attempt.
    #[error("no image from {name} at {address}: {reason}; is it running?")]
    Unreachable {
        /// Who.
        name: String,
        /// Where.
        address: String,
        /// What happened last.
        reason: String,
    },
}

/// A NameNode could not be set up from another one.
#[derive(Debug, Error)]
pub enum BootstrapError {
    /// The directory cannot be used.
    #[error(transparent)]
    Run(#[from] RunError),
    /// There is a namespace already.
    #[error("{dir} already holds a namespace: pass -force to give it up")]
    Exists {
        /// Which directory.
        dir: String,
    },
    /// No other NameNode answers.
    #[error("no other NameNode to start from: {reasons}")]
    NoNamenode {
        /// The NameNodes that were asked, each with the reason why it did not help.
        reasons: String,
    },
    /// The image could not be fetched.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// The journal no longer holds the edits that follow the image.
    #[error(
        "Unable to read transaction ids {from}-{to} from the JournalNodes ({asked}), which are needed behind image {image}; save the namespace on the other NameNode and try again"
    )]
    MissingEdits {
        /// The image's txid.
        image: u64,
        /// First missing.
        from: u64,
        /// Last needed.
        to: u64,
        /// Who was asked.
        asked: String,
    },
}

/// Exit code when a majority of JournalNodes holds another namespace than this NameNode's directory.
pub const EXIT_REFUSED: i32 = 76;
