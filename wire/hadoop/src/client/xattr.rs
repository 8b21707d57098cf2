//! Messages for extended attributes.

use hadal_proto::Fault;
use hadal_proto::client::XAttr;
use hadal_proto::xattr::{XATTR_NAMESPACES, split_name};

/// The request for `setXAttr` and `removeXAttr`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct XAttrRequestProto {
    /// The path whose attribute to change.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The attribute to set or remove.
    #[prost(message, required, tag = "2")]
    pub x_attr: XAttrProto,
    /// For `setXAttr`, a bit mask of [`Self::CREATE`] and [`Self::REPLACE`].
    #[prost(uint32, optional, tag = "3")]
    pub flag: Option<u32>,
}

impl XAttrRequestProto {
    /// Allows adding a new attribute.
    pub const CREATE: u32 = 1;
    /// Allows replacing an existing attribute's value.
    pub const REPLACE: u32 = 2;
}

/// The response to `getXAttrs` and `listXAttrs`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct XAttrsResponseProto {
    /// The requested attributes that the caller may see.
    #[prost(message, repeated, tag = "1")]
    pub x_attrs: Vec<XAttrProto>,
}

/// The request for `getXAttrs`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetXAttrsRequestProto {
    /// The path whose attributes to read.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The attributes to return. An empty list requests all of them.
    #[prost(message, repeated, tag = "2")]
    pub x_attrs: Vec<XAttrProto>,
}

/// An extended attribute.
#[derive(Clone, PartialEq, prost::Message)]
pub struct XAttrProto {
    /// The namespace: 0 is user, 1 is trusted, 2 is security, 3 is system and 4 is raw.
    #[prost(uint32, required, tag = "1")]
    pub namespace: u32,
    /// The name without its namespace.
    #[prost(string, required, tag = "2")]
    pub name: String,
    /// The value. Absent if it is empty.
    #[prost(bytes = "vec", optional, tag = "3")]
    pub value: Option<Vec<u8>>,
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
