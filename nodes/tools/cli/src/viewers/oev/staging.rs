//! Renders the fields of the edits for staged files and multipart uploads.

use super::Render;
use crate::common::humanize;
use hadal_proto::staging::edits::{
    NewDirectories, NewStagedFile, Ownership, Publication, Purpose, UploadSpec,
};
use hadal_proto::staging::{DirectoryKind, PartInfo, UploadId};
use serde_json::{Value, json};

impl Render for UploadId {
    fn render(&self) -> Value {
        json!(self.value)
    }
}

impl Render for DirectoryKind {
    fn render(&self) -> Value {
        json!(self.name().to_ascii_uppercase())
    }
}

impl Render for Ownership {
    fn render(&self) -> Value {
        json!({
            "USERNAME": self.owner,
            "GROUPNAME": self.group,
            "MODE": self.permission,
            "ENTRY": self.acl.render(),
        })
    }
}

impl Render for NewDirectories {
    fn render(&self) -> Value {
        json!({
            "NAME": self.names,
            "PERMISSION_STATUS": self.ownership.render(),
            "KIND": self.kind.render(),
        })
    }
}

impl Render for NewStagedFile {
    fn render(&self) -> Value {
        let (path, upload) = match &self.staged.purpose {
            Purpose::File { path } => (Some(path), None),
            Purpose::Part { upload } => (None, Some(upload.value)),
        };
        json!({
            "INODEID": self.inode.0,
            "PATH": path,
            "UPLOADID": upload,
            "PERMISSION_STATUS": self.ownership.render(),
            "CLIENT_NAME": self.holder.render(),
            "REPLICATION": self.staged.spec.replication,
            "BLOCKSIZE": self.block_size,
            "ERASURE_CODING_POLICY": self.staged.spec.ec_policy.render(),
            "XATTR": self.key.render(),
        })
    }
}

impl Render for Publication {
    fn render(&self) -> Value {
        json!({
            "INODEID": self.receipt.inode.0,
            "LENGTH": self.receipt.length,
            "MTIME": self.receipt.modified_ms,
            "ETAG": self.receipt.etag.to_string(),
            "BLOCK": self.last.render(),
            "SOURCE": self.appended.render(),
            "UPLOADID": self.upload.render(),
            "PARENTID": self.parent.0,
            "DIRECTORIES": self.directories.render(),
            "NAME": self.name,
            "REPLACED": self.replaced.render(),
            "PERMISSION_STATUS": self.ownership.render(),
            "XATTR": self.metadata.headers.render(),
        })
    }
}

impl Render for UploadSpec {
    fn render(&self) -> Value {
        json!({ "UPLOADID": self.id.value, "PATH": self.path, "USERNAME": self.owner })
    }
}

impl Render for PartInfo {
    fn render(&self) -> Value {
        json!({
            "NUMBER": self.tag.number,
            "INODEID": self.inode.0,
            "LENGTH": self.length,
            "MD5": humanize::hex(&self.tag.md5),
        })
    }
}
