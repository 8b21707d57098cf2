//! The calls, and the failover between hosts.

use crate::error::KmsError;
use crate::json::{self, GeneratedKey, Metadata};
use data_encoding::BASE64URL_NOPAD;
use hadal_rest::{Client, Error, Login, Options, Response, escape};
use std::fmt::Display;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use zeroize::Zeroizing;

/// Leaves 1 KiB for each key in the largest batch.
const RESPONSE_MAX: usize = hadal_config::kms::QUEUE_LEN_MAX << 10;

/// A KMS with one or more hosts. A call tries each host at most once, for up to `kms.timeout`.
///
/// Clones share their connections. The futures work on any executor.
#[derive(Clone, Debug)]
pub struct Kms {
    client: Client,
    urls: Arc<[String]>,
    /// The index of the host to try first.
    preferred: Arc<AtomicUsize>,
}

/// The reason that one host did not serve a call.
enum Failure {
    /// The other hosts would say the same.
    Final(KmsError),
    TryNext(KmsError),
}

impl Kms {
    /// Creates a client for a URI such as `kms://https@kms1;kms2:9600/kms`, without doing any I/O.
    ///
    /// # Errors
    /// Fails with [`KmsError::Config`] if the URI is malformed or is not that of a KMS.
    pub fn new(
        uri: &str,
        settings: &hadal_config::kms::Kms,
        login: Login,
    ) -> Result<Self, KmsError> {
        let urls = hadal_config::kms::urls(uri).map_err(KmsError::Config)?;
        // Start at a random host, so that clients spread their load.
        let first = RandomState::new().hash_one(uri) as usize % urls.len();
        Ok(Self {
            client: Client::new(Options {
                login,
                ca_file: settings.ca_file.clone(),
                timeout: Duration::from_millis(settings.timeout.0),
                response_max: RESPONSE_MAX,
            }),
            urls: urls.into(),
            preferred: Arc::new(first.into()),
        })
    }

    /// Returns each host's URL, with a client that uses only that host.
    pub fn hosts(&self) -> impl Iterator<Item = (&str, Self)> {
        self.urls.iter().map(|url| {
            let single = Self {
                client: self.client.clone(),
                urls: Arc::new([url.clone()]),
                preferred: Arc::default(),
            };
            (url.as_str(), single)
        })
    }

    /// Describes a zone's key. This needs the KMS's `GET_METADATA` and the key's `READ` permission.
    ///
    /// # Errors
    /// This is the only call that fails with [`KmsError::NoSuchKey`].
    pub async fn metadata(&self, key_name: &str) -> Result<Metadata, KmsError> {
        let path = format!("key/{}/_metadata", checked(key_name)?);
        let found = self.call(&path, None, json::metadata).await?;
        found.ok_or_else(|| KmsError::NoSuchKey(key_name.into()))
    }

    /// Generates between 1 and `count` wrapped keys. This needs the `GENERATE_EEK` permission.
    ///
    /// # Errors
    /// See [`KmsError`].
    pub async fn generate(
        &self,
        key_name: &str,
        count: usize,
    ) -> Result<Vec<GeneratedKey>, KmsError> {
        let path = format!(
            "key/{}/_eek?eek_op=generate&num_keys={count}",
            checked(key_name)?
        );
        let parse = |body: &[u8]| {
            json::generated_keys(body).filter(|keys| (1..=count).contains(&keys.len()))
        };
        self.call(&path, None, parse).await
    }

    /// Unwraps a file's key. This needs the `DECRYPT_EEK` permission. With `do_as`, that user needs
    /// the permission instead, and the login must be one of the KMS's proxy users.
    ///
    /// # Errors
    /// See [`KmsError`].
    pub async fn decrypt(
        &self,
        key_name: &str,
        version: &str,
        iv: &[u8],
        wrapped: &[u8],
        do_as: Option<&str>,
    ) -> Result<Zeroizing<Vec<u8>>, KmsError> {
        let mut path = format!("keyversion/{}/_eek?eek_op=decrypt", checked(version)?);
        if let Some(user) = do_as {
            path = format!("{path}&doAs={}", checked(user)?);
        }
        let body = serde_json::json!({
            "name": key_name,
            "iv": BASE64URL_NOPAD.encode(iv),
            "material": BASE64URL_NOPAD.encode(wrapped),
        });
        let parse =
            |body: &[u8]| json::unwrapped_key(body).filter(|key| key.len() == wrapped.len());
        self.call(&path, Some(body.to_string()), parse).await
    }

    async fn call<T>(
        &self,
        path: &str,
        body: Option<String>,
        parse: impl Fn(&[u8]) -> Option<T>,
    ) -> Result<T, KmsError> {
        let (first, mut reported) = (self.preferred.load(Relaxed), None);
        for index in (first..self.urls.len()).chain(0..first) {
            let host = &self.urls[index];
            let url = format!("{host}/v1/{path}");
            let response = match &body {
                Some(body) => self.client.post_json(&url, body.clone().into_bytes()).await,
                None => self.client.get(&url).await,
            };
            let outcome = match interpret(host, response, &parse) {
                Ok(value) => Ok(value),
                Err(Failure::Final(error)) => Err(error),
                Err(Failure::TryNext(error)) => {
                    tracing::debug!("{error}");
                    // Any response says more than another host's silence.
                    if matches!(reported, None | Some(KmsError::Unavailable(_))) {
                        reported = Some(error);
                    }
                    continue;
                }
            };
            self.preferred.store(index, Relaxed);
            return outcome;
        }
        Err(reported.expect("a KMS has at least one host"))
    }
}

/// Escapes a name. Servers decode and normalize paths, so escaping alone would not stop a name from
/// selecting another resource.
fn checked(name: &str) -> Result<impl Display, KmsError> {
    if matches!(name, "" | "." | "..") || name.contains('/') {
        return Err(KmsError::Rejected(format!(
            "{name:?} is not a valid name for the KMS"
        )));
    }
    Ok(escape(name))
}

fn interpret<T>(
    host: &str,
    response: Result<Response, Error>,
    parse: impl Fn(&[u8]) -> Option<T>,
) -> Result<T, Failure> {
    use Failure::{Final, TryNext};
    use KmsError::{Config, Denied, Rejected, Unavailable};
    let Response { status, body, .. } = response.map_err(|error| {
        let message = format!("cannot use the KMS at {host}: {error}");
        match error {
            Error::Url | Error::CaFile { .. } | Error::PasswordFile { .. } => {
                Final(Config(message))
            }
            Error::Login { .. } => TryNext(Denied(message)),
            Error::TooLarge(_) => TryNext(Rejected(message)),
            Error::Connection(_) | Error::Timeout(_) => TryNext(Unavailable(message)),
        }
    })?;
    if status == 200 {
        return parse(&body).ok_or_else(|| {
            TryNext(Rejected(format!(
                "the KMS at {host} sent a malformed response"
            )))
        });
    }
    let message =
        |detail: &str| format!("the KMS at {host} responded with HTTP {status}: {detail}");
    Err(match (status, json::exception(&body)) {
        (401 | 403, Some(detail)) => Final(Denied(message(&detail))),
        (400, Some(detail)) => Final(Rejected(message(&detail))),
        // The cause can be this host's clock or keytab.
        (401 | 403, None) => TryNext(Denied(message(
            "the login was refused; check its log, and that it uses Kerberos if and only if Hadal does",
        ))),
        (408 | 429 | 502..=504, _) | (500, None) => {
            TryNext(Unavailable(message("try again later")))
        }
        (_, Some(detail)) => TryNext(Rejected(message(&detail))),
        (_, None) => TryNext(Rejected(message("check kms.uri"))),
    })
}
