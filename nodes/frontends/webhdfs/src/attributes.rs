//! Operations on ACLs and extended attributes.

use crate::json::{self, Reply};
use crate::namespace::{PathRequest, empty_response};
use hadal_client::{Acl, XAttrMode};
use hadal_client_core::{AclEntry, AclStatus, Fault, XAttrEncoding};
use hadal_http::exception::RemoteException;
use hadal_proto::snapshot::SNAPSHOT_DIR;
use serde_json::{Value, json};

/// An operation on a path's ACL or extended attributes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Attribute {
    GetAclStatus,
    SetAcl,
    ModifyAclEntries,
    RemoveAclEntries,
    RemoveDefaultAcl,
    RemoveAcl,
    GetXAttrs,
    ListXAttrs,
    SetXAttr,
    RemoveXAttr,
}

impl PathRequest<'_> {
    pub(crate) async fn attribute(&self, operation: Attribute) -> Reply {
        let (dfs, path, parameters) = (self.dfs, self.path, self.parameters);
        match operation {
            Attribute::GetAclStatus => {
                return json::reply(&acl_json(&dfs.core().acl_status(path).await?));
            }
            Attribute::SetAcl => {
                let entries = self.acl_spec(AclEntry::parse_spec)?;
                dfs.set_acl(path, &entries).await?;
            }
            Attribute::ModifyAclEntries => {
                let entries = self.acl_spec(AclEntry::parse_spec)?;
                dfs.modify_acl_entries(path, &entries).await?;
            }
            Attribute::RemoveAclEntries => {
                let entries = self.acl_spec(AclEntry::parse_removal_spec)?;
                dfs.remove_acl_entries(path, &entries).await?;
            }
            Attribute::RemoveDefaultAcl => dfs.remove_default_acl(path).await?,
            Attribute::RemoveAcl => dfs.remove_acl(path).await?,
            Attribute::GetXAttrs => {
                let encoding = self.xattr_encoding()?;
                let mut names: Vec<&str> = parameters.all("xattr.name").collect();
                names.retain(|name| !name.is_empty());
                return json::reply(&xattrs_json(&dfs.xattrs(path, &names).await?, encoding));
            }
            Attribute::ListXAttrs => {
                // HDFS sends this list as a JSON-encoded string.
                let names = Value::from(dfs.list_xattrs(path).await?).to_string();
                return json::reply(&json!({"XAttrNames": names}));
            }
            Attribute::SetXAttr => {
                let (name, mode) = (parameters.required("xattr.name")?, self.xattr_mode()?);
                let value = XAttrEncoding::decode(parameters.text("xattr.value").unwrap_or(""))?;
                dfs.set_xattr(path, name, &value, mode).await?;
            }
            Attribute::RemoveXAttr => {
                let name = parameters.required("xattr.name")?;
                dfs.remove_xattr(path, name).await?;
            }
        }
        empty_response()
    }

    fn acl_spec(
        &self,
        parse: fn(&str) -> Result<Vec<AclEntry>, Fault>,
    ) -> Result<Acl, RemoteException> {
        match parse(self.parameters.required("aclspec")?) {
            // SETACL would take an empty list as a request to remove the ACL.
            Ok(entries) if entries.is_empty() => {
                Err(RemoteException::parameter("aclspec", "it has no entries"))
            }
            parsed => parsed
                .map(Acl::from)
                .map_err(|fault| RemoteException::parameter("aclspec", fault)),
        }
    }

    fn xattr_encoding(&self) -> Result<XAttrEncoding, RemoteException> {
        let name = self.parameters.required("encoding")?;
        XAttrEncoding::from_name(name).ok_or_else(|| {
            RemoteException::parameter("encoding", format!("{name} is not TEXT, HEX or BASE64"))
        })
    }

    fn xattr_mode(&self) -> Result<XAttrMode, RemoteException> {
        let flags = self.parameters.required("flag")?;
        match flags.to_ascii_uppercase().replace(' ', "").as_str() {
            "CREATE" => Ok(XAttrMode::Create),
            "REPLACE" => Ok(XAttrMode::Replace),
            "CREATE,REPLACE" | "REPLACE,CREATE" => Ok(XAttrMode::CreateOrReplace),
            _ => {
                let reason = format!("{flags} is not CREATE, REPLACE or both");
                Err(RemoteException::parameter("flag", reason))
            }
        }
    }
}

fn acl_json(acl: &AclStatus) -> Value {
    let entries: Vec<String> = acl.entries.iter().map(AclEntry::to_string).collect();
    let mut fields = json!({
        "entries": entries,
        "group": acl.status.group,
        "owner": acl.status.owner,
        "stickyBit": acl.status.permission & 0o1000 != 0,
    });
    // `.snapshot` has no inode, so HDFS reports no mode for it.
    if acl.status.name != SNAPSHOT_DIR {
        fields["permission"] = format!("{:o}", acl.status.permission).into();
    }
    json!({"AclStatus": fields})
}

fn xattrs_json(xattrs: &[(String, Vec<u8>)], encoding: XAttrEncoding) -> Value {
    let to_json = |(name, value): &(String, Vec<u8>)| {
        let value = (!value.is_empty()).then(|| encoding.encode(value));
        json!({"name": name, "value": value})
    };
    let xattrs: Vec<Value> = xattrs.iter().map(to_json).collect();
    json!({"XAttrs": xattrs})
}
