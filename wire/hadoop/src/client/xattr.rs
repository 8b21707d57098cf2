//! Messages for extended attributes.

use hadal_proto::Fault;
use hadal_proto::client::XAttr;
use hadal_proto::xattr::{XATTR_NAMESPACES, split_name};
use hadal_protobuf::protobuf;

protobuf! {
    /// The request for `setXAttr` and `removeXAttr`.
    pub message XAttrRequestProto {
        /// The path whose attribute to change.
        required string src = 1;
        /// The attribute to set or remove.
        required XAttrProto x_attr = 2;
        /// For `setXAttr`, a bit mask of [`Self::CREATE`] and [`Self::REPLACE`].
        optional uint32 flag = 3;
    }

    /// The response to `getXAttrs` and `listXAttrs`.
    pub message XAttrsResponseProto {
        /// The requested attributes that the caller may see.
        repeated XAttrProto x_attrs = 1;
    }

    /// The request for `getXAttrs`.
    pub message GetXAttrsRequestProto {
        /// The path whose attributes to read.
        required string src = 1;
        /// The attributes to return. An empty list requests all of them.
        repeated XAttrProto x_attrs = 2;
    }

    /// An extended attribute.
    pub message XAttrProto {
        /// The namespace: 0 is user, 1 is trusted, 2 is security, 3 is system and 4 is raw.
        required uint32 namespace = 1;
        /// The name without its namespace.
        required string name = 2;
        /// The value. Absent if it is empty.
        optional Vec<u8> value = 3;
    }
}

impl XAttrRequestProto {
    /// Allows adding a new attribute.
    pub const CREATE: u32 = 1;
    /// Allows replacing an existing attribute's value.
    pub const REPLACE: u32 = 2;
}

impl XAttrProto {
    /// Returns the name with its namespace prefix, such as `user.color`.
    #[must_use]
    pub fn prefixed_name(&self) -> String {
        let namespace = XATTR_NAMESPACES.get(self.namespace as usize);
        format!("{}.{}", namespace.unwrap_or(&"unknown"), self.name)
    }
}

impl From<XAttrProto> for XAttr {
    fn from(xattr: XAttrProto) -> Self {
        Self {
            name: xattr.prefixed_name(),
            value: xattr.value.unwrap_or_default(),
        }
    }
}

impl TryFrom<XAttr> for XAttrProto {
    type Error = Fault;

    fn try_from(xattr: XAttr) -> Result<Self, Fault> {
        let (namespace, name) = split_name(&xattr.name)?;
        Ok(Self {
            namespace: namespace as u32,
            name: name.into(),
            value: (!xattr.value.is_empty()).then_some(xattr.value),
        })
    }
}
