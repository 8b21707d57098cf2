//! The sections that a download has besides its path policies.

use super::error::Reason;
use super::object::{Object, missing};
use super::policies::{EXPIRY_CONDITION, Parsed, paths};
use crate::pattern::ANY;
use crate::policy::{Clause, Item, Members, Policy};
use crate::set::Resource;
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

#[rustfmt::skip]
const IRRELEVANT_FOR_TAGS: &[&str] = &[
    "serviceName", "serviceId", "serviceConfig", "policyVersion", "policyUpdateTime",
    "auditMode",
];

const PATH_MATCHER: &str = "org.apache.ranger.plugin.resourcematcher.RangerPathResourceMatcher";
const TAG_MATCHER: &str = "org.apache.ranger.plugin.resourcematcher.RangerDefaultResourceMatcher";
const TAG_RETRIEVER: &str = "org.apache.ranger.plugin.contextenricher.RangerAdminTagRetriever";

/// Checks an option that is on by default.
fn require(options: &mut Object, key: &str, supported: bool) -> Result<(), Reason> {
    if options.flag(key, true)? == supported {
        return Ok(());
    }
    Err(Reason::Invalid(format!(
        "Hadal requires {key} = {supported}"
    )))
}

/// Checks that the service definition gives policies their usual meaning. The rest of it describes
/// Ranger Admin's forms, or features that fail closed when a policy uses them.
pub(super) fn check_definition(top: &mut Object) -> Result<(), Reason> {
    let mut definition = top.object("serviceDef")?;
    definition.only("name", "hdfs")?;
    require(
        &mut definition.object("options")?,
        "enableDenyAndExceptionsInPolicies",
        true,
    )?;
    for mut access in definition.objects("accessTypes")? {
        if !access.texts("impliedGrants")?.is_empty() {
            return Err(Reason::Unsupported("impliedGrants".into()));
        }
    }
    for mut resource in definition.objects("resources")? {
        resource.only("name", "path")?;
        // Ranger's default matcher knows no recursion.
        if resource.0.get("matcher").is_none_or(|it| it.is_null()) {
            return Err(missing("matcher"));
        }
        resource.only("matcher", PATH_MATCHER)?;
        let mut options = resource.object("matcherOptions")?;
        require(&mut options, "wildCard", true)?;
        require(&mut options, "replaceTokens", true)?;
        require(&mut options, "ignoreCase", false)?;
        options.only("pathSeparatorChar", "/")?;
        options.finish(&[])?;
    }
    Ok(())
}

/// Returns the tag service's policies and its definition.
pub(super) fn tag_service(top: &mut Object) -> Result<(Vec<Object>, Object), Reason> {
    let mut service = top.object("tagPolicies")?;
    let parts = (service.objects("policies")?, service.object("serviceDef")?);
    service.finish(IRRELEVANT_FOR_TAGS)?;
    Ok(parts)
}

/// Like [`check_definition`], for the tag service.
pub(super) fn check_tag_definition(mut definition: Object) -> Result<(), Reason> {
    require(
        &mut definition.object("options")?,
        "enableDenyAndExceptionsInPolicies",
        true,
    )?;
    for mut resource in definition.objects("resources")? {
        resource.only("matcher", TAG_MATCHER)?;
        require(&mut resource.object("matcherOptions")?, "ignoreCase", false)?;
    }
    for mut enricher in definition.objects("contextEnrichers")? {
        enricher
            .object("enricherOptions")?
            .only("tagRetrieverClassName", TAG_RETRIEVER)?;
    }
    for mut condition in definition.objects("policyConditions")? {
        if condition.required_text("name")? == EXPIRY_CONDITION {
            let mut options = condition.object("evaluatorOptions")?;
            options.only("scriptTemplate", "ctx.isAccessedAfter('expiry_date');")?;
        }
    }
    Ok(())
}

/// Turns each security zone into a policy that closes its paths to all but superusers.
pub(super) fn zones(top: &mut Object) -> Result<Vec<Parsed>, Reason> {
    let (mut zones, mut closed) = (top.object("securityZones")?, Vec::new());
    for name in Vec::from_iter(zones.0.keys().cloned()) {
        let mut resources = Vec::new();
        for mut elements in zones.object(&name)?.objects("resources")? {
            resources.push(paths(
                &elements.texts("path")?,
                true,
                false,
                &mut Vec::new(),
            )?);
        }
        if !resources.is_empty() {
            let name = format!("the security zone {name}");
            let policy = Policy::closed(-1, name, Policy::SUPERUSER_PRIORITY - 1);
            closed.push((policy, resources));
        }
    }
    Ok(closed)
}

/// Turns the service's superusers into a policy that outranks all others. The engine's other
/// settings, such as audit filters, do not affect verdicts.
pub(super) fn superusers(top: &mut Object) -> Result<Option<Parsed>, Reason> {
    let mut config = top.object("serviceConfig")?;
    let mut names = |key: &str| -> Result<Vec<String>, Reason> {
        let list = config.text(key)?.unwrap_or_default();
        let names = list.split(',').map(str::trim).filter(|it| !it.is_empty());
        Ok(names.map(String::from).collect())
    };
    let members = Members {
        // In this list, `public` is an ordinary group.
        has_everyone: false,
        ..Members::new(
            names("ranger.plugin.super.users")?,
            names("ranger.plugin.super.groups")?,
        )
    };
    if members.users.is_empty() && members.groups.is_empty() {
        return Ok(None);
    }
    let item = Item {
        accesses: [true; 3],
        members,
        ..Item::default()
    };
    let policy = Policy {
        id: -1,
        name: "the service's superusers".into(),
        priority: Policy::SUPERUSER_PRIORITY,
        allow: Clause {
            items: vec![item],
            exceptions: Vec::new(),
        },
        ..Policy::default()
    };
    let everything = Resource {
        patterns: [vec![ANY]].into(),
        ..Resource::default()
    };
    Ok(Some((policy, vec![everything])))
}
