//! The edit log and the connections to whatever stores it: JournalNodes or a shared directory.

pub(crate) mod edit_log;
pub(crate) mod keeper;
pub(crate) mod member;
pub(crate) mod shared_dir;
pub(crate) mod writer;
