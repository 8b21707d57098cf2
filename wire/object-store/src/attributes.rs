//! Stores an object's attributes as the headers that the S3 gateway uses for them.

use crate::error::STORE;
use object_store::{Attribute, Attributes, Error, Result};

const HEADERS: [(Attribute, &str); 5] = [
    (Attribute::CacheControl, "cache-control"),
    (Attribute::ContentDisposition, "content-disposition"),
    (Attribute::ContentEncoding, "content-encoding"),
    (Attribute::ContentLanguage, "content-language"),
    (Attribute::ContentType, "content-type"),
];

pub(crate) fn to_stored(attributes: &Attributes) -> Result<hadal_client::Attributes> {
    let mut stored = hadal_client::Attributes::default();
    for (attribute, value) in attributes {
        if let Attribute::Metadata(name) = attribute {
            stored.user.insert(name.to_string(), value.to_string());
        } else if let Some((_, name)) = HEADERS.into_iter().find(|(it, _)| it == attribute) {
            stored.headers.insert(name.into(), value.to_string());
        } else {
            return Err(Error::NotImplemented {
                operation: format!("the attribute {attribute:?}"),
                implementer: STORE.into(),
            });
        }
    }
    Ok(stored)
}

pub(crate) fn from_stored(stored: &hadal_client::Attributes) -> Attributes {
    let standard = HEADERS
        .into_iter()
        .filter_map(|(attribute, name)| Some((attribute, stored.headers.get(name)?.clone())));
    let user = stored.user.clone().into_iter();
    let user = user.map(|(name, value)| (Attribute::Metadata(name.into()), value));
    standard.chain(user).collect()
}
