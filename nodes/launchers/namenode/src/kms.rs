//! Turns the `[kms]` settings into a NameNode's source of wrapped keys.

use anyhow::Result;
use futures_util::FutureExt;
use hadal_config::config::{Config, Member};
use hadal_kms::{GeneratedKey, Kms, KmsError};
use hadal_launcher::security::namenode_login;
use hadal_namenode::KmsSettings;
use hadal_namesystem::{KMS_RETRY_MS, KeyFetch};
use hadal_proto::encryption::{CIPHER, WrappedKey};
use hadal_proto::{Fault, FaultClass, JavaException};
use std::sync::Arc;

/// Does not contact the KMS, because a NameNode must be able to start without it.
pub(crate) fn for_namenode(config: &Config, member: &Member) -> Result<KmsSettings> {
    let section = &config.kms;
    if section.uri.is_empty() {
        return Ok(KmsSettings::default());
    }
    let kms = Kms::new(&section.uri, section, namenode_login(config, member)?)?;
    Ok(KmsSettings {
        source: Arc::new(move |fetch: &KeyFetch| {
            generate(
                kms.clone(),
                fetch.key_name.clone(),
                fetch.is_new_zone,
                fetch.count,
            )
            .boxed()
        }),
        queue_len: section.queue_len,
        expiry_ms: section.queue_expiry.0,
    })
}

async fn generate(
    kms: Kms,
    key_name: String,
    is_new_zone: bool,
    count: usize,
) -> Result<Vec<WrappedKey>, Fault> {
    if is_new_zone {
        let cipher = kms.metadata(&key_name).await.map_err(fault)?.cipher;
        if cipher != CIPHER {
            let message = format!(
                "key {key_name} has the cipher {cipher:?}, but Hadal supports only {CIPHER}"
            );
            return Err(Fault::new(FaultClass::Unsupported, message));
        }
    }
    let convert = |key: GeneratedKey| WrappedKey {
        version: key.version,
        iv: key.iv,
        material: key.wrapped,
    };
    let keys = kms.generate(&key_name, count).await.map_err(fault)?;
    Ok(keys.into_iter().map(convert).collect())
}

fn fault(error: KmsError) -> Fault {
    match error {
        KmsError::Unavailable(message) => {
            Fault::new(FaultClass::Busy, message).with_value(KMS_RETRY_MS)
        }
        // Say whose rights are missing, or users would look for the cause in their own.
        KmsError::Denied(message) => Fault::new(
            FaultClass::AccessDenied,
            format!("the NameNode has no access to the key: {message}"),
        ),
        KmsError::Config(_) | KmsError::NoSuchKey(_) | KmsError::Rejected(_) => {
            Fault::new(FaultClass::InvalidArgument, error.to_string()).thrown_as(JavaException::Io)
        }
    }
}
