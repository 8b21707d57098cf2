//! Explains access by running the real permission checks with a [`Trail`] that records reasons.

use super::invalid;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_namespace::access::authorizer::{Action, Actor, EXECUTE, Privilege, READ, Target, WRITE};
use hadal_namespace::access::caller::Caller;
use hadal_namespace::access::trail::{Audience, Trail};
use hadal_namespace::access::{Access, Checker, Intent};
use hadal_proto::Fault;
use hadal_proto::access::{AccessExplanation, AccessVerdict};
use hadal_proto::client::Response;

/// An operation's name, and its checks in order.
type Probe = (&'static str, Intent, Access, Option<Action<'static>>);

const STAT: Probe = ("stat", Intent::Read, Access::target(0), None);
const TRAVERSE: Probe = ("execute", Intent::Read, Access::target(EXECUTE), None);
const DELETE: Probe = ("delete", Intent::Write, Access::REMOVE, None);

const FOR_MISSING: &[Probe] = &[STAT, ("create", Intent::Create, Access::ADD, None)];
const FOR_FILES: &[Probe] = &[
    STAT,
    (
        "read",
        Intent::Read,
        Access::target(READ),
        Some(Action::ReadData),
    ),
    ("write", Intent::Write, Access::target(WRITE), None),
    TRAVERSE,
    DELETE,
];
const FOR_DIRECTORIES: &[Probe] = &[
    STAT,
    ("list", Intent::Read, Access::target(READ | EXECUTE), None),
    (
        "write",
        Intent::Write,
        Access::target(0),
        Some(Action::ChangeEntries),
    ),
    TRAVERSE,
    DELETE,
];

pub(super) fn explain_access(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
    user: String,
    groups: Option<Vec<String>>,
) -> Result<Response, Fault> {
    let checker = ns.checker(context);
    let is_about_caller = user == context.caller.user && groups.is_none();
    // Reasons spell out the names that an inode path may be hiding.
    if !is_about_caller || checker.concealment(path).is_some() {
        checker.superuser()?;
    }
    let subject = match groups {
        None if is_about_caller => context.caller.clone(),
        None => return Err(invalid(format!("the groups of {user} were not looked up"))),
        Some(groups) => Caller::new(user, groups, &ns.config.superuser, &ns.config.supergroup),
    };
    let audience = match checker.has_privilege(Privilege::Administer) {
        true => Audience::Superuser,
        false => Audience::User,
    };
    // The choice of probes reveals what is at the path, so look it up as the caller.
    let resolved = checker.resolve(path, Intent::Read)?;
    let probes = match resolved.target() {
        None => FOR_MISSING,
        Some(_) if resolved.is_root() => &FOR_DIRECTORIES[..FOR_DIRECTORIES.len() - 1],
        Some(entry) if entry.inode.is_dir() => FOR_DIRECTORIES,
        Some(_) => FOR_FILES,
    };
    let verdict = |probe: &Probe| {
        let trail = Trail::for_audience(audience);
        let actor = Actor {
            caller: &subject,
            trail: Some(&trail),
            ..context.actor()
        };
        let outcome = run(Checker::new(ns.tree(), ns.authorizer, actor), path, probe);
        let is_allowed = outcome.is_ok();
        // Other denials, such as by the sticky bit, explain themselves.
        let reason = trail
            .into_reason(is_allowed)
            .or(outcome.err().map(|it| it.message));
        AccessVerdict {
            operation: probe.0.into(),
            is_allowed,
            reason: reason.unwrap_or_else(|| "the authorizer gave no reason".into()),
        }
    };
    let explanation = AccessExplanation {
        verdicts: probes.iter().map(verdict).collect(),
        groups: subject.groups,
    };
    Ok(Response::AccessExplanation { explanation })
}

fn run<'a>(checker: Checker<'a>, path: &'a str, probe: &Probe) -> Result<(), Fault> {
    let (_, intent, access, action) = *probe;
    let mut resolved = checker.resolve_for(path, intent, access)?;
    let Some(action) = action else { return Ok(()) };
    if matches!(action, Action::ChangeEntries) {
        // A call that adds an entry names a path inside the directory. No entry has an empty name.
        resolved.push("");
        checker.traverse(&resolved, Intent::Create)?;
        return checker.check(&resolved, Access::ADD);
    }
    checker.authorize(&Target::last_of(&resolved), action)
}
