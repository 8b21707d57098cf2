//! Writes the edit log to the JournalNodes or to a shared directory.

pub(crate) mod edit_log;
pub(crate) mod format;
pub(crate) mod keeper;
pub(crate) mod member;
pub(crate) mod shared_dir;
pub(crate) mod writer;
