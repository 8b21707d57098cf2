//! `current/VERSION`: Java properties in ISO 8859-1, one per line.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use super::Role;
use super::fence::{FENCE, strip_fence};
use super::upgrade::check_transitions;
use crate::files::read_small_file;
use crate::{Error, Result};

/// The properties that HDFS wrote, whether or not a fence follows them.
#[derive(Clone, Debug)]
pub(super) struct Version {
    pub(super) path: PathBuf,
    /// The length of the file without the fence.
    pub(super) original_len: u64,
    pub(super) is_fenced: bool,
    is_finalized: bool,
    properties: BTreeMap<String, String>,
}

impl Version {
    pub(super) fn read(root: &Path) -> Result<Self> {
        let path = root.join("current/VERSION");
        let Some(bytes) = read_small_file(&path)? else {
            // An upgrade starts by renaming `current`.
            check_transitions(root)?;
            return Err(Error::NotFormatted { path: root.into() });
        };
        let original = strip_fence(&bytes);
        let text: String = original.iter().copied().map(char::from).collect();
        let mut properties = BTreeMap::new();
        let lines = text
            .lines()
            .map(str::trim)
            .filter(|line| !line.starts_with(['#', '!']));
        for (key, value) in lines.filter_map(|line| line.split_once(['=', ':'])) {
            let value = unescape(value.trim_start())
                .ok_or_else(|| Error::damaged(&path, format!("{key} has an invalid escape")))?;
            properties.insert(key.trim_end().to_owned(), value);
        }
        let after_fence = bytes[original.len()..].strip_prefix(FENCE);
        Ok(Self {
            path,
            original_len: original.len() as u64,
            is_fenced: after_fence.is_some(),
            // A torn record counts, because it is written only after the cluster has decided.
            is_finalized: after_fence.is_some_and(|rest| !rest.is_empty()),
            properties,
        })
    }

    pub(super) fn check_not_finalized(&self) -> Result<()> {
        if self.is_finalized {
            return Err(Error::Finalized {
                path: self.path.clone(),
            });
        }
        Ok(())
    }

    pub(super) fn get<T: FromStr>(&self, key: &str) -> Result<T> {
        let damaged = |problem: String| Error::damaged(&self.path, problem);
        let value = self
            .properties
            .get(key)
            .ok_or_else(|| damaged(format!("{key} is missing")))?;
        value
            .parse()
            .map_err(|_| damaged(format!("{key} has the invalid value {value:?}")))
    }

    pub(super) fn layout(&self, role: Role) -> Result<i32> {
        let version = self.get("layoutVersion")?;
        role.check_layout(&self.path, version)?;
        Ok(version)
    }

    pub(super) fn check_matches(&self, other: &Self, keys: &[&'static str]) -> Result<()> {
        for &key in keys {
            let (found, expected): (String, String) = (self.get(key)?, other.get(key)?);
            if found != expected {
                return Err(Error::Mismatch {
                    path: self.path.clone(),
                    key,
                    found,
                    other: other.path.clone(),
                    expected,
                });
            }
        }
        Ok(())
    }
}

/// Formats the properties of a `VERSION` file.
pub fn version_text(properties: &[(&str, &dyn Display)]) -> String {
    let mut text = String::new();
    for (key, value) in properties {
        text.extend([*key, "="]);
        for unit in value.to_string().encode_utf16() {
            match u8::try_from(unit) {
                Ok(byte) if byte.is_ascii_graphic() && byte != b'\\' => text.push(byte.into()),
                _ => text += &format!("\\u{unit:04x}"),
            }
        }
        text.push('\n');
    }
    text
}

/// Operators choose cluster IDs freely, and a pool ID can contain the colons of an IPv6 address.
fn unescape(value: &str) -> Option<String> {
    let mut units = Vec::new();
    let mut chars = value.chars();
    while let Some(next) = chars.next() {
        units.push(match next {
            '\\' => match chars.next()? {
                'u' => u16::from_str_radix(&chars.by_ref().take(4).collect::<String>(), 16).ok()?,
                't' => u16::from(b'\t'),
                'n' => u16::from(b'\n'),
                'r' => u16::from(b'\r'),
                'f' => 0x0c,
                literal => literal as u16,
            },
            literal => literal as u16,
        });
    }
    String::from_utf16(&units).ok()
}
