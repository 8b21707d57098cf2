//! Renders the fields of the edits for delegation tokens and access keys.

use super::Render;
use hadal_proto::access_key::{AccessKey, AccessKeyId};
use hadal_proto::delegation::{TOKEN_KIND, TokenHolder, TokenIdentifier, TokenKey};
use serde_json::{Value, json};

/// Omits the secret, which would let a reader compute the passwords of tokens.
impl Render for TokenKey {
    fn render(&self) -> Value {
        json!({ "KEY_ID": self.id, "CREATION_DATE": self.created_ms })
    }
}

impl Render for TokenIdentifier {
    fn render(&self) -> Value {
        json!({
            "KIND": TOKEN_KIND,
            "SEQUENCE_NUMBER": self.sequence,
            "OWNER": self.owner,
            "RENEWER": self.renewer,
            "REALUSER": self.real_user,
            "ISSUE_DATE": self.issued_ms,
            "MAX_DATE": self.max_ms,
            "MASTER_KEY_ID": self.key,
        })
    }
}

impl Render for TokenHolder {
    fn render(&self) -> Value {
        json!({ "USER": self.user, "REALUSER": self.real_user, "EXPIRY_TIME": self.expires_ms })
    }
}

impl Render for AccessKeyId {
    fn render(&self) -> Value {
        self.to_string().into()
    }
}

/// Omits the secret.
impl Render for AccessKey {
    fn render(&self) -> Value {
        json!({
            "ACCESS_KEY_ID": self.info.id.render(),
            "USER": self.info.user,
            "CREATION_DATE": self.info.created_ms,
            "COMMENT": self.info.comment,
            "EXPIRY_TIME": self.info.restrictions.expires_ms,
            "READ_ONLY": self.info.restrictions.is_read_only,
            "BUCKET": self.info.restrictions.bucket,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_proto::delegation::KeySecret;

    #[test]
    fn output_does_not_depend_on_the_secret() {
        let key = |byte| TokenKey {
            id: 1,
            created_ms: 2,
            secret: KeySecret([byte; 32]),
        };
        assert_eq!(key(3).render(), key(4).render());
    }
}
