//! Listings in key order.

use super::invalid;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use alloc::format;
use hadal_namespace::access::authorizer::{EXECUTE, READ};
use hadal_namespace::access::{Access, Intent};
use hadal_namespace::path::{LOOKUP_LEN_MAX, Resolved, names};
use hadal_namespace::walk::keys;
use hadal_proto::client::Response;
use hadal_proto::key::{Key, KeyListing, KeyQuery};
use hadal_proto::{Fault, FaultClass};

/// The work limit of a page, as a multiple of `inodes_per_step`. Ordinary pages stay well below it.
const STEPS_MAX: u64 = 32;
/// Leaves room for the position that follows the longest key.
const ARGUMENT_LEN_MAX: usize = 2 * LOOKUP_LEN_MAX;

pub(super) fn list_keys(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
    mut query: KeyQuery,
) -> Result<Response, Fault> {
    let arguments = [
        &query.prefix,
        &query.delimiter,
        &query.start_after,
        &query.resume_at,
    ];
    if arguments.iter().any(|it| it.len() > ARGUMENT_LEN_MAX) {
        return Err(invalid(format!(
            "A prefix, delimiter or cursor cannot be longer than {ARGUMENT_LEN_MAX} bytes"
        )));
    }
    // Clients ask for one entry more than they need, to learn whether their page is the last.
    query.limit = query
        .limit
        .clamp(1, ns.config.listing_limit.saturating_add(1));
    let listing = list(ns, context, path, &query)?;
    Ok(Response::Keys { listing })
}

fn list(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
    query: &KeyQuery,
) -> Result<KeyListing, Fault> {
    let checker = ns.checker(context);
    let directory = keys::directory_of(&query.prefix);
    let below = Key::new(directory).map(|it| it.path_in("")).ok();
    let mut start = match checker.resolve(path, Intent::Read) {
        Ok(resolved) if is_directory(&resolved) => resolved,
        Err(fault) if fault.class != FaultClass::ParentNotDirectory => return Err(fault),
        _ => {
            let message = format!("Directory does not exist: {path}");
            return Err(Fault::new(FaultClass::NotFound, message));
        }
    };
    // Joining the two as strings would let a prefix below the root spell `/.reserved/raw`.
    for name in below.iter().flat_map(|it| names(it)) {
        start.push(name);
    }
    match checker.traverse(&start, Intent::Read) {
        Err(fault) if fault.class != FaultClass::ParentNotDirectory => return Err(fault),
        _ if !is_directory(&start) => return Ok(KeyListing::default()),
        _ => checker.check(&start, Access::target(READ | EXECUTE))?,
    }
    if below.is_none() && !directory.is_empty() {
        return Ok(KeyListing::default());
    }
    let mut budget = ns.config.inodes_per_step.saturating_mul(STEPS_MAX);
    keys::list_keys(checker, &start, query, &mut budget)
}

fn is_directory(path: &Resolved<'_>) -> bool {
    path.target().is_some_and(|it| it.inode.is_dir())
}
