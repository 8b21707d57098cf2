//! The commands of `hadal dfs`.

pub(crate) mod acl;
pub(crate) mod attributes;
mod change;
pub(crate) mod copy;
pub(crate) mod count;
pub(crate) mod find;
pub(crate) mod help;
pub(crate) mod length;
pub(crate) mod ls;
pub(crate) mod mode;
pub(crate) mod namespace;
pub(crate) mod read;
pub(crate) mod snapshot;
pub(crate) mod space;
pub(crate) mod stat;
pub(crate) mod trash;
pub(crate) mod watch;
pub(crate) mod xattr;
