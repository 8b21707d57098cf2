//! The operations on erasure coding policies (`FSDirErasureCodingOp` in HDFS).

use super::{illegal, invalid, refused, resolve_readable, resolve_writable};
use crate::transaction::Transaction;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::ops::RangeInclusive;
use hadal_blocks::Topology;
use hadal_namespace::path::Resolved;
use hadal_namespace::path::inherited::Inherited;
use hadal_namespace::tree::ec_policies::DEFAULT_POLICY;
use hadal_proto::client::{REPLICATION_POLICY, Response};
use hadal_proto::edit::EditOp;
use hadal_proto::erasure::{
    AddedPolicy, Codec, EcPolicy, FileLayout, PolicyInfo, PolicySpec, PolicyState,
};
use hadal_proto::snapshot::SNAPSHOT_DIR;
use hadal_proto::{Fault, JavaException};
use hadal_types::GROUP_WIDTH_MAX;

/// The IDs of user-defined policies. Hadoop's clients store an ID in a signed byte.
const USER_IDS: RangeInclusive<u8> = 64..=127;
/// The largest cell size, as in HDFS. Readers and writers buffer one cell per member of a group.
const CELL_SIZE_MAX: u32 = 4 << 20;
/// Maximum number of policies that one call may list.
const POLICIES_PER_CALL: usize = 128;

const NOT_FOUND: &str = "Path not found: ";

// The policies of files and directories.

/// Looks up a policy that is about to be used. An empty name selects the default policy.
pub(super) fn enabled_policy(ns: Reader<'_>, name: &str) -> Result<EcPolicy, Fault> {
    if name.is_empty() {
        return enabled_policy(ns, &DEFAULT_POLICY.to_string());
    }
    let policies = ns.tree().ec_policies();
    match policies.named(name) {
        Some(info) if info.state == PolicyState::Enabled => Ok(info.policy),
        _ => Err(illegal(format!(
            "Policy '{name}' does not match any enabled erasure coding policies: [{}]. An \
             erasure coding policy can be enabled by enableErasureCodingPolicy API.",
            names(&policies.enabled())
        ))),
    }
}

/// Like [`enabled_policy`], but also accepts the name that stands for replication.
fn policy_or_replication(ns: Reader<'_>, name: &str) -> Result<Option<EcPolicy>, Fault> {
    if name.eq_ignore_ascii_case(REPLICATION_POLICY) {
        return Ok(None);
    }
    enabled_policy(ns, name).map(Some)
}

/// Returns the policy for a file that is about to be created, or `None` to replicate it.
pub(super) fn policy_of_new_file(
    ns: Reader<'_>,
    path: &Resolved<'_>,
    requested: Option<&str>,
    block_size: u64,
) -> Result<Option<EcPolicy>, Fault> {
    let policy = match requested {
        None | Some("") => Inherited::above(path).ec_policy(),
        Some(name) => policy_or_replication(ns, name)?,
    };
    match policy {
        Some(policy) if block_size < policy.cell_size() => Err(refused(format!(
            "Specified block size ({block_size}) is less than the cell size ({}) of the \
             erasure coding policy ({policy}).",
            policy.cell_size()
        ))),
        _ => Ok(policy),
    }
}

pub(super) fn get_erasure_coding(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
) -> Result<Response, Fault> {
    let resolved = resolve_readable(ns, context, path)?;
    if resolved.is_reserved() || resolved.name() == SNAPSHOT_DIR {
        return Ok(Response::Done);
    }
    resolved.require_or(NOT_FOUND)?;
    let inherited = Inherited::at(&resolved);
    Ok(match (inherited.ec_policy(), inherited.conversion_rule()) {
        (None, None) => Response::Done,
        (policy, conversion) => Response::ErasureCoding { policy, conversion },
    })
}

/// Sets the named policy on a directory, or unsets the policy if `name` is `None`.
pub(super) fn set_erasure_coding(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    name: Option<&str>,
) -> Result<Response, Fault> {
    let policy = name
        .map(|it| policy_or_replication(tx.reader(), it))
        .transpose()?;
    let layout = policy.map(|it| {
        it.map_or(FileLayout::Replicated, |policy| FileLayout::Striped {
            policy,
        })
    });
    let resolved = resolve_writable(tx.reader(), context, path)?;
    let entry = resolved.require_or(NOT_FOUND)?;
    if !entry.inode.is_dir() {
        return Err(refused(match layout {
            Some(_) => format!("Attempt to set an erasure coding policy for a file {resolved}"),
            None => format!("Cannot unset an erasure coding policy on a file {resolved}"),
        }));
    }
    if layout.is_none() && entry.inode.extras().layout.is_none() {
        let message = format!("No erasure coding policy explicitly set on {resolved}");
        return Err(invalid(message).thrown_as(JavaException::NoEcPolicySet));
    }
    let inode = entry.id;
    drop(resolved);
    tx.edit(context, EditOp::SetFileLayout { inode, layout });
    Ok(Response::Done)
}

// The list of policies.

pub(super) fn add_ec_policies(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    specs: &[PolicySpec],
) -> Result<Response, Fault> {
    tx.checker(context).superuser()?;
    check_count(specs.len())?;
    let results = specs
        .iter()
        .map(|spec| match add_ec_policy(tx, context, spec) {
            Ok(policy) => AddedPolicy::Added { policy },
            Err(message) => AddedPolicy::Rejected { message },
        });
    Ok(Response::PoliciesAdded {
        results: results.collect(),
    })
}

fn add_ec_policy(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    spec: &PolicySpec,
) -> Result<EcPolicy, String> {
    let policies = tx.tree().ec_policies();
    let ids = policies.iter().map(|it| it.policy.id().saturating_add(1));
    let policy = parse(spec, ids.fold(*USER_IDS.start(), u8::max))?;
    if let Some(existing) = policies.named(&policy.to_string()) {
        return Ok(existing.policy);
    }
    if !USER_IDS.contains(&policy.id()) {
        return Err(format!(
            "Adding erasure coding policy failed because the number of policies stored in the \
             system already reached the threshold, which is {}",
            USER_IDS.end()
        ));
    }
    let info = PolicyInfo {
        policy,
        state: PolicyState::Disabled,
    };
    // A retry finds the policy in the list, so it does not need the retry cache.
    tx.edit(context.without_call(), EditOp::PutPolicy { info });
    Ok(policy)
}

pub(super) fn set_policy_state(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    name: &str,
    state: PolicyState,
) -> Result<Response, Fault> {
    tx.checker(context).superuser()?;
    let Some(old) = tx.tree().ec_policies().named(name) else {
        return Err(illegal(format!("The policy name {name} does not exist")));
    };
    if state == PolicyState::Removed && !USER_IDS.contains(&old.policy.id()) {
        return Err(illegal(format!(
            "System erasure coding policy {name} cannot be removed"
        )));
    }
    // As in HDFS, only enabling a removed policy brings it back.
    let stays_removed = old.state == PolicyState::Removed && state == PolicyState::Disabled;
    if state != old.state && !stays_removed {
        let info = PolicyInfo { state, ..old };
        tx.edit(context, EditOp::PutPolicy { info });
    }
    Ok(Response::Done)
}

pub(super) fn check_ec_topology(
    ns: Reader<'_>,
    context: Context<'_>,
    requested: &[String],
) -> Result<Response, Fault> {
    ns.checker(context).superuser()?;
    check_count(requested.len())?;
    let known = ns.tree().ec_policies();
    let mut policies = Vec::new();
    for name in requested {
        let missing = || {
            illegal(format!(
                "The given erasure coding policy {name} does not exist."
            ))
        };
        policies.push(known.named(name).ok_or_else(missing)?.policy);
    }
    if policies.is_empty() {
        policies = known.enabled();
    }
    let (is_supported, message) = assess_topology(&policies, ns.blocks.topology());
    Ok(Response::Topology {
        is_supported,
        message,
    })
}

/// Returns whether groups with these policies can survive the loss of a rack, and an explanation.
fn assess_topology(policies: &[EcPolicy], topology: &Topology) -> (bool, String) {
    if policies.is_empty() {
        return (true, "No erasure coding policy is given.".into());
    }
    let names = names(policies);
    let most = |needs: fn(EcPolicy) -> u8| policies.iter().copied().map(needs).fold(0, u8::max);
    for (what, available, needed) in [
        ("DataNodes", topology.datanodes(), most(EcPolicy::width)),
        (
            "racks",
            topology.racks(),
            most(|it| it.width().div_ceil(it.parity())),
        ),
    ] {
        if available < usize::from(needed) {
            let message = format!(
                "{needed} {what} are required for the erasure coding policies: {names}. The \
                 number of {what} is only {available}."
            );
            return (false, message);
        }
    }
    // HDFS stops here, and so approves racks that are too small to take their share of a group.
    for policy in policies {
        let (width, parity) = (policy.width(), policy.parity());
        let room = topology.tolerant_width(parity);
        if room < usize::from(width) {
            let message = format!(
                "The racks are too uneven for the erasure coding policy {policy}. To survive the \
                 loss of a rack, a group may have at most {parity} of its {width} blocks on each, \
                 so these racks can safely hold only {room}. Add DataNodes to the smaller racks."
            );
            return (false, message);
        }
    }
    (
        true,
        format!("The cluster setup can support EC policies: {names}"),
    )
}

fn parse(spec: &PolicySpec, id: u8) -> Result<EcPolicy, String> {
    let PolicySpec {
        data,
        parity,
        cell_size,
        ..
    } = *spec;
    let Some(codec) = Codec::ALL
        .into_iter()
        .find(|it| it.hdfs_name() == spec.codec)
    else {
        return Err(format!("Codec name {} is not supported", spec.codec));
    };
    let width = data.saturating_add(parity);
    if width > u32::from(GROUP_WIDTH_MAX) {
        return Err(format!(
            "Number of data and parity blocks in an EC group {width} should not exceed maximum \
             {GROUP_WIDTH_MAX}"
        ));
    }
    if cell_size > CELL_SIZE_MAX {
        return Err(format!(
            "Cell size {cell_size} should not exceed maximum {CELL_SIZE_MAX} bytes"
        ));
    }
    EcPolicy::new(id, codec, data as u8, parity as u8, cell_size).ok_or_else(|| {
        format!(
            "Cannot use {data} data blocks, {parity} parity blocks and cell size {cell_size}: all \
             must be positive, the cell size must be a multiple of 1024, and xor supports only \
             one parity block"
        )
    })
}

fn check_count(count: usize) -> Result<(), Fault> {
    if count > POLICIES_PER_CALL {
        return Err(invalid(format!(
            "a call may list at most {POLICIES_PER_CALL} erasure coding policies, but this one \
             lists {count}"
        )));
    }
    Ok(())
}

fn names(policies: &[EcPolicy]) -> String {
    let names: Vec<_> = policies.iter().map(ToString::to_string).collect();
    names.join(", ")
}
