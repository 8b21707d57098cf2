//! Tests of the namespace as a pure state machine, which takes calls and produces edits and
//! replies.

mod acls;
mod append;
mod authorizer;
mod barrier;
mod bounds;
mod builder;
mod concat;
mod conversion;
mod datanode;
mod delegation;
mod ec_policies;
mod feed;
mod files;
mod first_block;
mod forks;
mod frozen;
mod ha;
mod hdfs_answers;
mod hidden_names;
mod identity;
mod kept_stamp;
mod leases;
mod loading;
mod locations;
mod outage;
mod permissions;
mod quotas;
mod recovery;
mod replay;
mod rollback;
mod rules;
mod snapshot_model;
mod snapshots;
mod space;
mod stale_metadata;
mod standby_reads;
mod striped;
mod support;
mod trash;
mod truncate;
// These tests need the next format version, which exists only in debug builds.
#[cfg(debug_assertions)]
mod versions;
mod walks;
mod xattrs;
