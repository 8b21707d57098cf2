//! Operations for HDFS features that Hadal supports only in their default state.

use crate::exception::{ILLEGAL_ARGUMENT, RemoteException};
use crate::json;
use crate::namespace::{PathRequest, empty_response, unexpected};
use crate::operation::Feature;
use axum::response::{IntoResponse, Response as HttpResponse};
use hadal_hadoop::client::XATTR_NAMESPACES;
use hadal_hadoop::exception::HADOOP_ILLEGAL_ARGUMENT;
use hadal_proto::client::{AclEntry, AclKind, Request, Response};
use serde_json::{Value, json};

impl PathRequest<'_> {
    pub(crate) async fn feature(
        &self,
        operation: Feature,
    ) -> Result<HttpResponse, RemoteException> {
        let path = self.path.to_owned();
        let reply = |value: Value| Ok(json::reply(&value).into_response());
        // `body` is the response to send if the NameNode accepts the request, or `None` for an
        // empty response.
        let (request, body) = match operation {
            Feature::GetAclStatus => {
                return match self.dfs.call(Request::GetAclStatus { path }).await? {
                    Response::FileInfo { status: Some(it) } => reply(json::acl_status(&it)),
                    other => Err(unexpected(&other)),
                };
            }
            Feature::GetAllStoragePolicy => {
                let all = json!({"BlockStoragePolicy": [json::hot_policy()]});
                return reply(json!({"BlockStoragePolicies": all}));
            }
            // Return no token, as HDFS does when Kerberos is off.
            Feature::GetDelegationToken => return reply(json!({"Token": null})),
            Feature::SetAcl => {
                let entries = self.acl_spec(true)?;
                (Request::SetAcl { path, entries }, None)
            }
            Feature::ModifyAclEntries => {
                let entries = self.acl_spec(true)?;
                (Request::ModifyAclEntries { path, entries }, None)
            }
            Feature::RemoveAclEntries => {
                let entries = self.acl_spec(false)?;
                (Request::RemoveAclEntries { path, entries }, None)
            }
            Feature::RemoveDefaultAcl => (Request::RemoveDefaultAcl { path }, None),
            Feature::RemoveAcl => (Request::RemoveAcl { path }, None),
            Feature::GetXAttrs => {
                let names = self.parameters.all("xattr.name").map(xattr_name);
                let names = names.collect::<Result<_, _>>()?;
                (
                    Request::GetXAttrs { path, names },
                    Some(json!({"XAttrs": []})),
                )
            }
            // HDFS sends this list as a JSON-encoded string.
            Feature::ListXAttrs => (
                Request::ListXAttrs { path },
                Some(json!({"XAttrNames": "[]"})),
            ),
            Feature::GetStoragePolicy => {
                let policy = json!({"BlockStoragePolicy": json::hot_policy()});
                (Request::GetStoragePolicy { path }, Some(policy))
            }
            Feature::SetStoragePolicy => {
                let policy = self.parameters.text("storagepolicy").ok_or_else(|| {
                    RemoteException::new(ILLEGAL_ARGUMENT, "Storage policy name is empty.")
                })?;
                let policy = policy.to_owned();
                (Request::SetStoragePolicy { path, policy }, None)
            }
            Feature::UnsetStoragePolicy => (Request::UnsetStoragePolicy { path }, None),
            Feature::GetEcPolicy => (Request::GetErasureCodingPolicy { path }, Some(Value::Null)),
            Feature::SetEcPolicy => {
                let policy = self.parameters.required("ecpolicy")?.to_owned();
                (Request::SetErasureCodingPolicy { path, policy }, None)
            }
            Feature::UnsetEcPolicy => (Request::UnsetErasureCodingPolicy { path }, None),
        };
        self.dfs.call(request).await?;
        body.map_or_else(empty_response, reply)
    }

    fn acl_spec(&self, with_access: bool) -> Result<Vec<AclEntry>, RemoteException> {
        let entries = self.parameters.required("aclspec")?.split(',');
        let entries = entries.map(|entry| {
            acl_entry(entry, with_access).ok_or_else(|| {
                RemoteException::parameter("aclspec", format!("Invalid <aclSpec> : {entry}"))
            })
        });
        entries.collect()
    }
}

/// Parses a permission string such as `r-x` into bits.
pub(crate) fn access_bits(symbols: &str) -> Option<u8> {
    let symbols: [u8; 3] = symbols.as_bytes().try_into().ok()?;
    let mut symbols = symbols.into_iter().zip(*b"rwx");
    symbols.try_fold(0, |bits, (input, letter)| {
        (input == letter || input == b'-').then_some(bits << 1 | u8::from(input == letter))
    })
}

/// Parses `[default:]KIND:NAME:ACCESS`. `ACCESS` is empty for entries that are being removed.
fn acl_entry(text: &str, with_access: bool) -> Option<AclEntry> {
    let unscoped = text.strip_prefix("default:");
    let mut parts = unscoped.unwrap_or(text).splitn(3, ':');
    let kind = match parts.next()? {
        "user" => AclKind::User,
        "group" => AclKind::Group,
        "mask" => AclKind::Mask,
        "other" => AclKind::Other,
        _ => return None,
    };
    let name = parts.next()?.to_owned();
    let access = match (parts.next()?, with_access) {
        (symbols, true) => access_bits(symbols)?,
        ("", false) => 0,
        (_, false) => return None,
    };
    Some(AclEntry {
        is_default: unscoped.is_some(),
        kind,
        name,
        access,
    })
}

/// Validates an extended attribute name and converts its namespace to lowercase.
fn xattr_name(input: &str) -> Result<String, RemoteException> {
    let parts = input.split_once('.').filter(|(_, name)| !name.is_empty());
    let known = parts.and_then(|(namespace, name)| {
        let mut known = XATTR_NAMESPACES.iter();
        let namespace = known.find(|known| known.eq_ignore_ascii_case(namespace))?;
        Some(format!("{namespace}.{name}"))
    });
    known.ok_or_else(|| {
        let message = "An XAttr name must be prefixed with user/trusted/security/system/raw, \
                       followed by a '.'";
        RemoteException::new(HADOOP_ILLEGAL_ARGUMENT, message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acl_entries_are_parsed_as_java_writes_them() {
        let entry = acl_entry("default:group:staff:r-x", true).unwrap();
        let parts = (entry.is_default, entry.kind, &*entry.name, entry.access);
        assert_eq!(parts, (true, AclKind::Group, "staff", 5));
        assert_eq!(acl_entry("user::rw-", true).unwrap().access, 6);
        assert!(acl_entry("user:ann:", false).is_some());
        for malformed in [
            "",
            "user",
            "user::",
            "owner::rwx",
            "user::wrx",
            "user::rwx:",
        ] {
            assert_eq!(acl_entry(malformed, true), None, "{malformed}");
        }
    }
}
