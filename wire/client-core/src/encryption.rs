//! Encrypts and decrypts the files in encryption zones.
//!
//! The NameNode returns each file's key wrapped by its zone's key, and the KMS unwraps it. The
//! cipher sits above striping and checksums, so DataNodes need no keys to verify, repair or convert
//! blocks.

use crate::dfs::{DistributedFileSystem, call, unexpected};
use crate::error::ClientError;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use hadal_auth::sasl::AesCtr;
use hadal_config::kms::Kms as KmsSettings;
use hadal_env::Runtime;
use hadal_kms::{Kms, KmsError, Login, Zeroizing};
use hadal_proto::client::{Request, Response};
use hadal_proto::encryption::FileEncryption;
use hadal_proto::{Fault, FaultClass, JavaException};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

/// Unwraps the keys of files.
pub trait KeyProvider: fmt::Debug + Send + Sync {
    /// Returns a file's key, within a limited time. `uri` is the KMS that the NameNode announces,
    /// which may be empty. `do_as` is the user that a gateway acts for.
    fn unwrap_key<'a>(
        &'a self,
        uri: &'a str,
        file: &'a FileEncryption,
        do_as: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, KmsError>>;
}

/// Where a client obtains the keys of encrypted files.
#[derive(Clone, Debug)]
pub enum KeySource {
    /// A KMS without Kerberos. [`connect`](crate::connect) logs in with the certificate's name.
    SimpleKms(KmsSettings),
    /// A provider that is ready for use.
    Provider(Arc<dyn KeyProvider>),
    /// Encrypted files cannot be opened, for this reason.
    Unavailable(String),
}

impl KeySource {
    /// Uses any provider.
    pub fn new(provider: impl KeyProvider + 'static) -> Self {
        Self::Provider(Arc::new(provider))
    }

    /// Uses the KMS that the NameNode announces, or else the one in `settings`, as Hadoop does.
    #[must_use]
    pub fn kms(settings: &KmsSettings, login: Login) -> Self {
        Self::new(KmsProvider {
            settings: settings.clone(),
            login,
            client: Mutex::default(),
        })
    }
}

#[derive(Debug)]
struct KmsProvider {
    settings: KmsSettings,
    login: Login,
    /// The most recent URI and its client, which holds the session cookie.
    client: Mutex<Option<(String, Kms)>>,
}

impl KmsProvider {
    fn client(&self, announced: &str) -> Result<Kms, KmsError> {
        let mut uris = [announced, self.settings.uri.as_str()].into_iter();
        let uri = uris.find(|uri| !uri.is_empty()).ok_or_else(|| {
            KmsError::Config("no KMS is configured; set kms.uri on the NameNodes".into())
        })?;
        let mut client = self.client.lock();
        if let Some((_, kms)) = client.as_ref().filter(|(known, _)| known == uri) {
            return Ok(kms.clone());
        }
        let kms = Kms::new(uri, &self.settings, self.login.clone())?;
        *client = Some((uri.to_owned(), kms.clone()));
        Ok(kms)
    }
}

impl KeyProvider for KmsProvider {
    fn unwrap_key<'a>(
        &'a self,
        uri: &'a str,
        file: &'a FileEncryption,
        do_as: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, KmsError>> {
        // The KMS would require a proxy user rule even for a user who acts as themselves.
        let do_as = do_as.filter(|user| !matches!(&self.login, Login::User(own) if own == user));
        Box::pin(async move {
            let (kms, key) = (self.client(uri)?, &file.key);
            kms.decrypt(&file.key_name, &key.version, &key.iv, &key.material, do_as)
                .await
        })
    }
}

/// AES-CTR over a whole file. It has no position of its own, so a seek or a canceled call cannot
/// put it out of step with its stream.
pub(crate) struct FileCipher {
    key: Zeroizing<Vec<u8>>,
    iv: [u8; 16],
}

impl FileCipher {
    fn new(key: Zeroizing<Vec<u8>>, iv: [u8; 16]) -> Result<Self, KmsError> {
        if AesCtr::new(&key, &iv).is_none() {
            let problem = format!(
                "the KMS returned {} bytes, which is not an AES key",
                key.len()
            );
            return Err(KmsError::Rejected(problem));
        }
        Ok(Self { key, iv })
    }

    /// Unwraps the key of the file at `path`. Keys are not cached, so that the KMS authorizes and
    /// audits every open.
    pub(crate) async fn fetch<R: Runtime>(
        dfs: &DistributedFileSystem<R>,
        path: &str,
        file: &FileEncryption,
    ) -> Result<Self, ClientError> {
        // Bypass the cached defaults, so that a long-lived client notices when the KMS moves.
        let request = Request::GetServerDefaults;
        let defaults = call!(dfs, request, Response::Defaults { defaults } => defaults)?;
        let options = &dfs.shared.options;
        let do_as = options.proxied.as_ref().map(|user| user.name.as_str());
        let key = match &options.keys {
            KeySource::Provider(keys) => {
                keys.unwrap_key(&defaults.key_provider_uri, file, do_as)
                    .await
            }
            KeySource::SimpleKms(_) => Err(KmsError::Config("this client has no KMS login".into())),
            KeySource::Unavailable(reason) => Err(KmsError::Config(reason.clone())),
        };
        key.and_then(|key| Self::new(key, file.key.iv))
            .map_err(|error| {
                let message = format!(
                    "cannot unwrap the key of {path} with {}: {error}",
                    file.key.version
                );
                ClientError::Fault(match error {
                    KmsError::Denied(_) => Fault::new(FaultClass::AccessDenied, message),
                    KmsError::Unavailable(_) => Fault::new(FaultClass::Retry, message),
                    // A missing key must not look like a missing file.
                    _ => Fault::new(FaultClass::InvalidArgument, message)
                        .thrown_as(JavaException::Io),
                })
            })
    }

    /// Encrypts or decrypts the bytes at `offset` in the file.
    pub(crate) fn apply(&self, offset: u64, mut bytes: Vec<u8>) -> Bytes {
        let mut stream = AesCtr::new(&self.key, &self.iv).expect("the key's length was checked");
        stream.seek(offset);
        stream.apply(&mut bytes);
        bytes.into()
    }

    /// Replaces consecutive pieces of ciphertext, which start at `offset`, with their plaintext.
    pub(crate) fn decrypt(&self, offset: u64, pieces: &mut VecDeque<Bytes>) {
        // The pieces share their memory with other buffers, so they cannot be changed in place.
        let joined = pieces.make_contiguous().concat();
        pieces.clear();
        if !joined.is_empty() {
            pieces.push_back(self.apply(offset, joined));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use data_encoding::HEXLOWER;

    /// The first two blocks of F.5.1 in NIST SP 800-38A.
    #[test]
    fn any_range_decrypts_on_its_own() {
        let [key, iv, plaintext, ciphertext] = [
            "2b7e151628aed2a6abf7158809cf4f3c",
            "f0f1f2f3f4f5f6f7f8f9fafbfcfdfeff",
            "6bc1bee22e409f96e93d7e117393172aae2d8a571e03ac9c9eb76fac45af8e51",
            "874d6191b620e3261bef6864990db6ce9806f66b7970fdff8617187bb9fffdff",
        ]
        .map(|hex| HEXLOWER.decode(hex.as_bytes()).unwrap());
        let cipher = FileCipher::new(key.into(), iv.try_into().unwrap()).unwrap();
        for offset in 0..plaintext.len() {
            let mut pieces: VecDeque<_> = ciphertext[offset..]
                .chunks(5)
                .map(Bytes::copy_from_slice)
                .collect();
            cipher.decrypt(offset as u64, &mut pieces);
            assert_eq!(pieces[0], plaintext[offset..]);
        }
        assert!(FileCipher::new(vec![0; 17].into(), [0; 16]).is_err());
    }
}
