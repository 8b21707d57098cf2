//! Encryption zones, which Hadal supports only in their default state: there are none. Ordinary
//! applications query that state, so the call goes through the same checks as in HDFS and succeeds.

use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use hadal_namespace::access::authorizer::{READ, WRITE};
use hadal_namespace::access::{Access, Intent};
use hadal_namespace::path::Resolved;
use hadal_proto::Fault;
use hadal_proto::client::Response;

pub(super) fn resolve_readable<'a>(
    ns: Reader<'a>,
    context: Context<'a>,
    path: &'a str,
) -> Result<Resolved<'a>, Fault> {
    let checker = ns.checker(context);
    checker.resolve_for(path, Intent::Read, Access::target(READ))
}

pub(super) fn resolve_writable<'a>(
    ns: Reader<'a>,
    context: Context<'a>,
    path: &'a str,
) -> Result<Resolved<'a>, Fault> {
    let checker = ns.checker(context);
    checker.resolve_for(path, Intent::Write, Access::target(WRITE))
}

/// Succeeds even if the path does not exist, because clients call this before creating a file.
pub(super) fn get_encryption_zone(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
) -> Result<Response, Fault> {
    resolve_readable(ns, context, path)?;
    Ok(Response::Done)
}
