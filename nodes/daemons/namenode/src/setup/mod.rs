//! Startup options that prepare or repair a NameNode instead of running it, such as `-format`.

pub(crate) mod bootstrap;
pub(crate) mod convert;
pub(crate) mod export;
pub(crate) mod first_start;
pub(crate) mod format;
pub(crate) mod history;
pub(crate) mod import;
pub(crate) mod initialize;
pub(crate) mod recover;
pub(crate) mod rollback;
