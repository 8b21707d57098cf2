//! Resolves roles, which can contain each other, to users and groups.

use super::error::Reason;
use super::object::Object;
use crate::policy::Members;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use alloc::{format, vec};

#[rustfmt::skip]
const IRRELEVANT: &[&str] = &[
    "id", "guid", "version", "description", "options", "createdBy", "createdByUser", "updatedBy",
    "createTime", "updateTime",
    // Ranger's engine also applies disabled roles.
    "isEnabled",
];

/// A role's direct members, and the roles that it contains.
type Role = (Arc<Members>, Vec<String>);

/// `None` if the JSON has no download of roles.
pub(super) struct Roles(Option<BTreeMap<String, Role>>);

fn names(role: &mut Object, key: &str) -> Result<Vec<String>, Reason> {
    let name = |mut member: Object| {
        let name = member.required_text("name")?;
        member.finish(&["isAdmin"]).map(|()| name)
    };
    role.objects(key)?.into_iter().map(name).collect()
}

impl Roles {
    pub(super) fn parse(top: &mut Object, version: Option<i64>) -> Result<Self, Reason> {
        if version.is_none() && !top.0.contains_key("rangerRoles") {
            return Ok(Self(None));
        }
        let mut roles = BTreeMap::new();
        for mut role in top.objects("rangerRoles")? {
            let name = role.required_text("name")?;
            if roles.contains_key(&name) {
                return Err(Reason::Invalid(format!("{name:?} is defined twice")));
            }
            let members = Members::new(names(&mut role, "users")?, names(&mut role, "groups")?);
            roles.insert(name, (Arc::new(members), names(&mut role, "roles")?));
            role.finish(IRRELEVANT)?;
        }
        Ok(Self(Some(roles)))
    }

    /// Returns the members of the named roles, and of all roles that they contain.
    pub(super) fn resolve(
        &self,
        names: &[String],
        doubts: &mut Vec<String>,
    ) -> Result<Vec<Arc<Members>>, Reason> {
        let (mut pending, mut seen, mut resolved) = (vec![names], BTreeSet::new(), Vec::new());
        while let Some(names) = pending.pop() {
            for name in names.iter().filter(|name| seen.insert(*name)) {
                let roles = self.0.as_ref().ok_or(Reason::MissingRoles)?;
                let Some((members, contained)) = roles.get(name) else {
                    doubts.push(format!("the undefined role {name:?}"));
                    continue;
                };
                resolved.push(Arc::clone(members));
                pending.push(contained);
            }
        }
        Ok(resolved)
    }
}
