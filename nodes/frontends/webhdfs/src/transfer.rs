//! Handles OPEN, CREATE and APPEND, the operations that pass file data through this server.

use crate::json;
use axum::body::Body;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE, LOCATION, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream;
use hadal_client_core::{
    AppendOptions, ClientError, CreateOptions, Dfs, DfsInputStream, DfsOutputStream, EcChoice,
    TokioRuntime,
};
use hadal_http::exception::{END_OF_FILE, IO, RemoteException};
use hadal_http::parameters::{Parameters, escape_path};
use hadal_http::upload::Upload;

/// A file that is being sent to a client.
struct Download {
    input: DfsInputStream<TokioRuntime>,
    /// Number of bytes left to send.
    remaining: u64,
}

impl Download {
    async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        if self.remaining == 0 {
            return Ok(None);
        }
        let Some(mut bytes) = self.input.read_chunk().await? else {
            return Ok(None);
        };
        bytes.truncate(usize::try_from(self.remaining).unwrap_or(usize::MAX));
        self.remaining -= bytes.len() as u64;
        Ok(Some(bytes))
    }
}

/// Sends up to `length` bytes of a file, starting at `offset`. Data is read only as fast as the
/// client consumes it.
pub(crate) async fn open(
    dfs: &Dfs,
    path: &str,
    parameters: &Parameters,
) -> Result<Response, RemoteException> {
    let max = i64::MAX as u64;
    let offset = parameters.number("offset", max)?.unwrap_or(0);
    let length = parameters.number("length", max)?.unwrap_or(max);
    let mut input = dfs.open(path).await?;
    let Some(rest) = input.length().checked_sub(offset) else {
        return Err(RemoteException::new(END_OF_FILE, "Cannot seek after EOF"));
    };
    input.seek(offset);
    let length = length.min(rest);
    let mut download = Download {
        input,
        remaining: length,
    };
    // Read the first bytes now, because errors can only be reported before the response starts.
    let first = download.next().await?;
    let bytes = stream::try_unfold((first, download), |(ready, mut download)| async move {
        let next = match ready {
            Some(bytes) => Some(bytes),
            None => download.next().await?,
        };
        Ok::<_, ClientError>(next.map(|bytes| (bytes, (None, download))))
    });
    let headers = [
        (CONTENT_TYPE, "application/octet-stream".to_owned()),
        // On a NameNode, files are served from the same origin as the web UI, so the browser must
        // never treat a file as one of the UI's scripts or stylesheets.
        (X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
        (CONTENT_LENGTH, length.to_string()),
    ];
    Ok((headers, Body::from_stream(bytes)).into_response())
}

/// Responds with a file's checksum.
pub(crate) async fn checksum(dfs: &Dfs, path: &str) -> Result<Response, RemoteException> {
    let checksum = dfs.file_checksum(path).await?;
    Ok(json::reply(&json::file_checksum(&checksum)).into_response())
}

/// Creates a file from the request body. `authority` is the cluster's name in URIs.
pub(crate) async fn create(
    dfs: Dfs,
    path: &str,
    parameters: &Parameters,
    upload: &mut Option<Upload>,
    authority: &str,
) -> Result<Response, RemoteException> {
    let options = create_options(parameters)?;
    let file = path.to_owned();
    let opening = async move { dfs.create(&file, &options).await };
    store(opening, upload).await?;
    let location = format!("hdfs://{authority}{}", escape_path(path));
    let location = HeaderValue::try_from(location).map_err(|_| {
        RemoteException::new(IO, format!("`{authority}' is not a valid URI authority"))
    })?;
    Ok((StatusCode::CREATED, [(LOCATION, location)]).into_response())
}

/// Appends the request body to a file.
pub(crate) async fn append(
    dfs: Dfs,
    path: &str,
    upload: &mut Option<Upload>,
) -> Result<Response, RemoteException> {
    let file = path.to_owned();
    let opening = async move { dfs.append(&file, &AppendOptions::default()).await };
    store(opening, upload).await?;
    Ok(StatusCode::OK.into_response())
}

/// Writes the request body to the file returned by `opening`. As in HDFS, if the client disconnects
/// partway through, the file is closed with the data received so far. A disconnect drops the
/// response future, so the write runs in a separate task to avoid being canceled.
async fn store(
    opening: impl Future<Output = Result<DfsOutputStream<TokioRuntime>, ClientError>> + Send + 'static,
    upload: &mut Option<Upload>,
) -> Result<(), RemoteException> {
    let mut upload = upload.take().expect("a request body is stored only once");
    let write_task = tokio::spawn(async move {
        let stored = async {
            let mut output = opening.await?;
            let mut interruption = None;
            while let Some(bytes) = upload.next().await {
                match bytes {
                    Ok(bytes) => output.write_bytes(bytes).await?,
                    Err(reason) => {
                        interruption = Some(reason);
                        break;
                    }
                }
            }
            output.close().await?;
            Ok::<_, ClientError>(interruption)
        }
        .await;
        if stored.is_err() {
            upload.discard().await;
        }
        stored
    });
    match write_task.await {
        Ok(stored) => match stored? {
            None => Ok(()),
            Some(reason) => {
                let message = format!(
                    "the upload was interrupted, so the file contains only the data received so far: {reason}"
                );
                Err(RemoteException::new(IO, message))
            }
        },
        Err(error) => Err(RemoteException::new(
            IO,
            format!("the write was aborted: {error}"),
        )),
    }
}

fn create_options(parameters: &Parameters) -> Result<CreateOptions, RemoteException> {
    let flags = parameters.text("createflag").unwrap_or_default();
    let mut overwrite = parameters.flag("overwrite", false)?;
    // An empty flag list is equivalent to `create`.
    let mut must_exist = !flags.is_empty();
    let mut ec_policy = None;
    for flag in flags.split(',').map(str::trim) {
        match &*flag.to_ascii_lowercase() {
            "create" => must_exist = false,
            "overwrite" => overwrite = true,
            "should_replicate" => ec_policy = Some(EcChoice::Replicated),
            // Ignore these flags. `sync_block` is redundant, since blocks are always durable before
            // they are acknowledged. HDFS also ignores `append` here, so an existing file is still
            // an error. The rest are only replica placement hints.
            ""
            | "append"
            | "sync_block"
            | "new_block"
            | "lazy_persist"
            | "no_local_write"
            | "no_local_rack"
            | "ignore_client_locality" => {}
            _ => {
                let reason = format!("{flag} is not a valid create flag");
                return Err(RemoteException::parameter("createflag", reason));
            }
        }
    }
    Ok(CreateOptions {
        permission: parameters.permission("permission")?.unwrap_or(0o644),
        unmasked: parameters.permission("unmaskedpermission")?,
        overwrite,
        must_exist,
        create_parent: parameters.flag("createparent", true)?,
        replication: parameters.replication()?,
        block_size: parameters.number("blocksize", i64::MAX as u64)?,
        first_block: false,
        ec_policy,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(query: &str) -> Result<CreateOptions, RemoteException> {
        create_options(&Parameters::parse(query).unwrap())
    }

    #[test]
    fn files_are_created_with_hdfs_defaults() {
        assert_eq!(options("").unwrap(), CreateOptions::default());
        let all =
            "permission=600&overwrite=True&createparent=false&replication=2&blocksize=1048576";
        let expected = CreateOptions {
            permission: 0o600,
            unmasked: None,
            overwrite: true,
            must_exist: false,
            create_parent: false,
            replication: Some(2),
            block_size: Some(1 << 20),
            first_block: false,
            ec_policy: None,
        };
        assert_eq!(options(all).unwrap(), expected);
    }

    #[test]
    fn java_create_flags_are_parsed() {
        assert!(options("createflag=CREATE%2COVERWRITE").unwrap().overwrite);
        assert!(!options("createflag=create,sync_block").unwrap().overwrite);
        assert!(!options("createflag=create,append").unwrap().overwrite);
        let replicated = options("createflag=create,should_replicate").unwrap();
        assert_eq!(replicated.ec_policy, Some(EcChoice::Replicated));
        assert!(options("createflag=create,other").is_err());
    }
}
