//! Renders digests and headers.

use super::Render;
use crate::common::humanize::hex;
use hadal_proto::object::{
    Checksum, ChecksumKind, Digests, ETag, Header, ObjectMetadata, ObjectPart,
};
use serde_json::{Value, json};

impl Render for ETag {
    fn render(&self) -> Value {
        self.to_string().into()
    }
}

impl Render for ChecksumKind {
    fn render(&self) -> Value {
        let algorithm = self.algorithm.name().to_ascii_uppercase();
        json!({ "ALGORITHM": algorithm, "COMPOSITE": self.is_composite })
    }
}

impl Render for Checksum {
    fn render(&self) -> Value {
        json!({ "KIND": self.kind.render(), "VALUE": hex(&self.value) })
    }
}

impl Render for ObjectPart {
    fn render(&self) -> Value {
        json!({ "NUMBER": self.number, "LENGTH": self.length, "CHECKSUM": hex(&self.checksum) })
    }
}

impl Render for Digests {
    fn render(&self) -> Value {
        json!({
            "ETAG": self.etag.render(),
            "CHECKSUM": self.checksum.render(),
            "PART": self.parts.render(),
        })
    }
}

impl Render for Header {
    fn render(&self) -> Value {
        self.to_xattr().render()
    }
}

impl Render for ObjectMetadata {
    fn render(&self) -> Value {
        json!({ "DIGESTS": self.digests.render(), "XATTR": self.headers.render() })
    }
}
