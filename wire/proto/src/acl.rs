//! The text form of access control lists, and their relation to the permission bits.
//!
//! As in HDFS, the permission bits hold three entries of the access ACL: the owner, the mask (or
//! the owning group, if there is no mask) and others. Inodes, edits and responses list only the
//! remaining *extended* entries, and [`full_acl`] combines the two parts.

use crate::client::{AclEntry, AclKind};
use crate::{Fault, FaultClass, JavaException};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

/// The text form of each combination of access bits.
const SYMBOLS: [&str; 8] = ["---", "--x", "-w-", "-wx", "r--", "r-x", "rw-", "rwx"];

/// Formats access bits, as in `r-x`.
#[must_use]
pub fn access_symbols(access: u8) -> &'static str {
    SYMBOLS[usize::from(access & 7)]
}

/// Parses a permission string such as `r-x` into bits.
#[must_use]
pub fn access_bits(symbols: &str) -> Option<u8> {
    (0..8).find(|access| access_symbols(*access) == symbols)
}

/// Splits sorted entries into the access entries and the default entries.
#[must_use]
pub fn split_scopes(entries: &[AclEntry]) -> (&[AclEntry], &[AclEntry]) {
    entries.split_at(entries.partition_point(|entry| !entry.is_default))
}

/// Combines an inode's permission bits and extended entries into its full, sorted ACL.
#[must_use]
pub fn full_acl(permission: u16, extended: &[AclEntry]) -> Vec<AclEntry> {
    let from_bits = |kind, shift: u32| AclEntry {
        is_default: false,
        kind,
        name: String::new(),
        access: ((permission >> shift) & 7) as u8,
    };
    let (access, default) = split_scopes(extended);
    let group_class = match access {
        [] => AclKind::Group,
        _ => AclKind::Mask,
    };
    let mut acl = Vec::with_capacity(extended.len() + 3);
    acl.push(from_bits(AclKind::User, 6));
    acl.extend_from_slice(access);
    acl.push(from_bits(group_class, 3));
    acl.push(from_bits(AclKind::Other, 0));
    acl.extend_from_slice(default);
    acl
}

impl AclKind {
    /// Every kind, in the order in which ACLs list them.
    pub const ALL: [Self; 4] = [Self::User, Self::Group, Self::Mask, Self::Other];

    fn keyword(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Group => "group",
            Self::Mask => "mask",
            Self::Other => "other",
        }
    }
}

impl AclEntry {
    /// Parses a comma-separated list of `[default:]KIND:NAME:ACCESS` entries.
    ///
    /// # Errors
    /// Returns `InvalidArgument` for the first malformed entry.
    pub fn parse_spec(spec: &str) -> Result<Vec<Self>, Fault> {
        parse_list(spec, true)
    }

    /// Parses a comma-separated list of `[default:]KIND:NAME` entries to remove from an ACL.
    ///
    /// # Errors
    /// Returns `InvalidArgument` for the first malformed entry.
    pub fn parse_removal_spec(spec: &str) -> Result<Vec<Self>, Fault> {
        parse_list(spec, false)
    }

    /// Returns whether the ACL's mask limits this entry, as it does for named users and all groups.
    #[must_use]
    pub fn is_masked(&self) -> bool {
        self.kind == AclKind::Group || !self.name.is_empty()
    }
}

impl fmt::Display for AclEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scope = if self.is_default { "default:" } else { "" };
        let (kind, access) = (self.kind.keyword(), access_symbols(self.access));
        write!(f, "{scope}{kind}:{}:{access}", self.name)
    }
}

fn parse_list(spec: &str, with_access: bool) -> Result<Vec<AclEntry>, Fault> {
    let parse = |text: &str| {
        parse_entry(text, with_access).map_err(|problem| {
            Fault::new(FaultClass::InvalidArgument, format!("{problem}{text}"))
                .thrown_as(JavaException::HadoopIllegalArgument)
        })
    };
    let entries = spec.split(',').filter(|text| !text.is_empty());
    entries.map(parse).collect()
}

/// Parses one entry. The error is the start of Hadoop's message.
fn parse_entry(text: &str, with_access: bool) -> Result<AclEntry, &'static str> {
    const MALFORMED: &str = "Invalid <aclSpec> : ";
    // Hadoop ignores empty fields at the end, so `mask::` is the same as `mask`.
    let mut fields = text.trim_end_matches(':').split_terminator(':').peekable();
    let is_default = fields.next_if_eq(&"default").is_some();
    let keyword = fields.next().ok_or(MALFORMED)?;
    let kind = AclKind::ALL
        .into_iter()
        .find(|kind| kind.keyword().eq_ignore_ascii_case(keyword))
        .ok_or("Invalid type of acl in <aclSpec> :")?;
    let name = fields.next().unwrap_or_default().into();
    let access = if with_access {
        access_bits(fields.next().ok_or(MALFORMED)?).ok_or("Invalid permission in <aclSpec> : ")?
    } else {
        0
    };
    if fields.next().is_some() {
        return Err(MALFORMED);
    }
    Ok(AclEntry {
        is_default,
        kind,
        name,
        access,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn specs_are_parsed_as_in_hadoop() {
        let entries = AclEntry::parse_spec("default:GROUP:staff:r-x,,user::rw-").unwrap();
        let texts: Vec<_> = entries.iter().map(|entry| format!("{entry}")).collect();
        assert_eq!(texts, ["default:group:staff:r-x", "user::rw-"]);
        assert!(AclEntry::parse_removal_spec("user:ann,mask::,default:group:staff:").is_ok());
        assert!(AclEntry::parse_removal_spec("user:ann:rwx").is_err());
        for malformed in [
            ":",
            "default",
            "user::",
            "owner::rwx",
            "user::wrx",
            "user::rwx:x",
        ] {
            assert!(AclEntry::parse_spec(malformed).is_err(), "{malformed}");
        }
    }
}
