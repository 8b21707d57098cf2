//! Operations that the NameNode's HTTP server handles directly.

use crate::json::{self, Reply};
use crate::operation::{Operation, unsupported};
use axum::body::Body;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use futures_util::stream;
use hadal_client::{Access, Client, DirOptions, Permissions};
use hadal_client_core::{FaultClass, FileStatus};
use hadal_hadoop::exception::not_a_link;
use hadal_http::exception::{FILE_NOT_FOUND, ILLEGAL_ARGUMENT, IO, RemoteException};
use hadal_http::parameters::Parameters;
use hadal_proto::acl::access_bits;
use hadal_proto::client::{self, Listing, Request};
use hadal_proto::trash;
use serde_json::Value;
use std::time::{Duration, UNIX_EPOCH};

/// The default permission for new directories and for SETPERMISSION, as in HDFS.
const DIRECTORY_PERMISSION: u16 = 0o755;

/// A request that operates on a path.
pub(crate) struct PathRequest<'a> {
    pub(crate) dfs: &'a Client,
    pub(crate) user: &'a str,
    pub(crate) path: &'a str,
    pub(crate) parameters: &'a Parameters,
}

impl PathRequest<'_> {
    /// Runs the operation. Operations that involve file data, block locations, DataNodes, tokens
    /// or server settings are handled elsewhere.
    pub(crate) async fn reply(&self, operation: Operation) -> Reply {
        let Self {
            dfs,
            user,
            path,
            parameters,
        } = *self;
        let value = match operation {
            Operation::GetFileStatus => {
                serde_json::json!({"FileStatus": json::file_status(&self.status().await?, "")})
            }
            Operation::ListStatus => return self.list().await,
            Operation::ListStatusBatch => {
                let after = parameters.text("startafter").unwrap_or_default();
                let page = page(dfs, path, after).await?;
                json::directory_listing(&entries(&page), page.remaining)
            }
            Operation::GetContentSummary => json::content_summary(&dfs.usage(path).await?.into()),
            Operation::GetQuotaUsage => json::quota_usage(&dfs.quota_usage(path).await?.into()),
            Operation::Attribute(operation) => return self.attribute(operation).await,
            Operation::GetLinkTarget => {
                let exists = dfs.try_exists(path).await?;
                let (class, message) = not_a_link(path, exists);
                return Err(RemoteException::new(class, message));
            }
            Operation::GetTrashRoots => self.trash_roots().await?,
            Operation::Ec(operation) => return self.erasure_coding(operation).await,
            Operation::StoragePolicy(operation) => return self.storage_policy(operation).await,
            Operation::GetHomeDirectory => json::path(&format!("/user/{user}")),
            Operation::GetTrashRoot => json::path(&dfs.core().trash_root(path).await?),
            Operation::MoveToTrash => {
                let moved = dfs.move_to_trash(path).await?;
                serde_json::json!({"Path": moved})
            }
            Operation::RestoreFromTrash => json::path(&dfs.restore_from_trash(path).await?.to),
            Operation::GetStatus => json::fs_status(&dfs.capacity().await?),
            Operation::CheckAccess => return self.check_access().await,
            Operation::Mkdirs => {
                let unmasked = parameters.permission("unmaskedpermission")?;
                let options = DirOptions::new().recursive(true).mode(unmasked);
                let options = options.permissions(self.permission()?);
                dfs.create_dir_with(path, &options).await?;
                json::boolean(true)
            }
            Operation::Rename => return self.rename().await,
            Operation::SetReplication => {
                let replication = match parameters.replication()? {
                    Some(replication) => replication,
                    None => dfs.core().server_defaults().await?.replication,
                };
                json::boolean(dfs.core().set_replication(path, replication).await?)
            }
            Operation::SetOwner => {
                let (owner, group) = (parameters.text("owner"), parameters.text("group"));
                if owner.is_none() && group.is_none() {
                    let message = "Both owner and group are empty.";
                    return Err(RemoteException::new(ILLEGAL_ARGUMENT, message));
                }
                dfs.chown(path, owner, group).await?;
                return empty_response();
            }
            Operation::SetPermission => {
                dfs.set_permissions(path, self.permission()?).await?;
                return empty_response();
            }
            Operation::SetTimes => {
                let time = |ms| UNIX_EPOCH + Duration::from_millis(ms);
                let modified = parameters.time("modificationtime")?.map(time);
                let accessed = parameters.time("accesstime")?.map(time);
                dfs.set_times(path, modified, accessed).await?;
                return empty_response();
            }
            Operation::SetQuota => return self.set_quota().await,
            Operation::SetTypeQuota => return self.set_type_quota().await,
            Operation::Snapshot(operation) => return self.snapshot(operation).await,
            Operation::Concat => {
                dfs.concat(path, &parameters.paths("sources")?).await?;
                return empty_response();
            }
            Operation::Truncate => {
                parameters.required("newlength")?;
                let length = parameters.number("newlength", i64::MAX as u64)?;
                json::boolean(dfs.core().truncate(path, length.unwrap_or(0)).await?)
            }
            Operation::Delete => {
                let recursive = parameters.flag("recursive", false)?;
                json::boolean(dfs.core().delete(path, recursive).await?)
            }
            Operation::Open
            | Operation::Create
            | Operation::Append
            | Operation::Token(_)
            | Operation::GetServerDefaults
            | Operation::GetFileChecksum
            | Operation::GetFileBlockLocations
            | Operation::GetBlockLocations => return Err(unsupported(&parameters.op())),
        };
        json::reply(&value)
    }

    async fn status(&self) -> Result<FileStatus, RemoteException> {
        let status = self.dfs.core().try_file_status(self.path).await?;
        status.ok_or_else(|| {
            let message = format!("File does not exist: {}", self.path);
            RemoteException::new(FILE_NOT_FOUND, message)
        })
    }

    fn permission(&self) -> Result<Permissions, RemoteException> {
        let permission = self.parameters.permission("permission")?;
        let mode = permission.unwrap_or(DIRECTORY_PERMISSION);
        Ok(Permissions::from_mode(mode))
    }

    /// Streams a whole directory listing, fetching pages as the client reads them.
    async fn list(&self) -> Reply {
        let first = page(self.dfs, self.path, "").await?;
        let pages = ListingState::Text {
            text: format!(
                "{{\"FileStatuses\":{{\"FileStatus\":[{}",
                join_entries(&first)
            ),
            after: next_page(&first),
        };
        let (dfs, path) = (self.dfs.clone(), self.path.to_owned());
        let body = stream::try_unfold(pages, move |pages| {
            let (dfs, path) = (dfs.clone(), path.clone());
            // The status line has already been sent, so an error can only truncate the body, which
            // the client detects.
            async move { pages.next(&dfs, &path).await.map_err(|error| error.message) }
        });
        let headers = [(CONTENT_TYPE, "application/json")];
        Ok((headers, Body::from_stream(body)).into_response())
    }

    /// Renames a path. Without options, this is HDFS's original rename, which returns `true` or
    /// `false`.
    async fn rename(&self) -> Reply {
        let to = self.parameters.path("destination")?;
        let Some(options) = self.parameters.text("renameoptions") else {
            let moved = self.dfs.core().move_path(self.path, &to).await?;
            return json::reply(&json::boolean(moved));
        };
        let (mut overwrite, mut to_trash) = (false, false);
        for option in options.split(',') {
            match &*option.trim().to_ascii_uppercase() {
                "OVERWRITE" => overwrite = true,
                "TO_TRASH" => to_trash = true,
                "NONE" => {}
                _ => {
                    let reason = format!("{option} is not a valid rename option");
                    return Err(RemoteException::parameter("renameoptions", reason));
                }
            }
        }
        let request = Request::Rename {
            from: self.path.into(),
            to,
            overwrite,
            to_trash,
        };
        self.dfs.core().call(request).await?;
        empty_response()
    }

    async fn check_access(&self) -> Reply {
        let action = self.parameters.required("fsaction")?;
        let access = access_bits(action).map(Access::from_bits).ok_or_else(|| {
            let reason = format!("\"{action}\" does not belong to the domain [r-][w-][x-]");
            RemoteException::parameter("fsaction", reason)
        })?;
        self.dfs.check_access(self.path, access).await?;
        empty_response()
    }

    /// Returns the existing trash directories for the current user or for all users. As in HDFS,
    /// building the list takes several calls.
    async fn trash_roots(&self) -> Result<Value, RemoteException> {
        let users = self.trash_users(trash::HOMES).await?;
        let mut paths: Vec<_> = users.iter().map(|user| trash::root_of(user)).collect();
        for zone in self.dfs.core().trash_zones().await? {
            let users = self.trash_users(&trash::zone_trash(&zone)).await?;
            paths.extend(users.iter().map(|user| trash::root_in_zone(&zone, user)));
        }
        let mut roots = Vec::new();
        for path in paths {
            match self.dfs.core().try_file_status(&path).await {
                Ok(status) => roots.extend(status.map(|it| json::trash_root(&it, &path))),
                Err(error) if error.class() == Some(FaultClass::ParentNotDirectory) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(serde_json::json!({"Paths": (!roots.is_empty()).then_some(roots)}))
    }

    /// Returns the current user or, with `allusers`, every user who has an entry in `directory`.
    async fn trash_users(&self, directory: &str) -> Result<Vec<String>, RemoteException> {
        if !self.parameters.flag("allusers", false)? {
            return Ok(vec![self.user.to_owned()]);
        }
        match self.dfs.core().list(directory).await {
            Ok(entries) => Ok(entries.into_iter().map(|entry| entry.name).collect()),
            Err(error) if error.is_not_found() => Ok(Vec::new()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Returns an empty success response.
pub(crate) fn empty_response() -> Reply {
    Ok(StatusCode::OK.into_response())
}

/// Creates the error for a NameNode response that does not match the request.
pub(crate) fn unexpected(response: &client::Response) -> RemoteException {
    let message = format!("unexpected response from the NameNode: {}", response.name());
    RemoteException::new(IO, message)
}

/// Fetches one page of entries under `path`, starting after the name `after`.
async fn page(dfs: &Client, path: &str, after: &str) -> Result<Listing, RemoteException> {
    let request = Request::GetListing {
        path: path.into(),
        start_after: after.into(),
        limit: 0,
        locations: false,
    };
    match dfs.core().call(request).await? {
        client::Response::Listing { listing } => listing.ok_or_else(|| {
            RemoteException::new(FILE_NOT_FOUND, format!("File {path} does not exist."))
        }),
        other => Err(unexpected(&other)),
    }
}

/// Serializes a page's entries. When the listed path is a file, its entry has an empty name.
fn entries(page: &Listing) -> Vec<Value> {
    let value =
        |entry: &FileStatus| json::file_status(entry, if page.is_file { "" } else { &entry.name });
    page.entries.iter().map(value).collect()
}

fn join_entries(page: &Listing) -> String {
    let entries: Vec<String> = entries(page).iter().map(Value::to_string).collect();
    entries.join(",\n")
}

/// Returns the `start_after` name for the next page, or `None` on the last page.
fn next_page(page: &Listing) -> Option<String> {
    let last = page.entries.last().filter(|_| page.remaining > 0);
    last.map(|last| last.name.clone())
}

/// The progress of a streamed listing.
enum ListingState {
    /// Send `text` next, followed by any entries that come after the name `after`.
    Text {
        text: String,
        after: Option<String>,
    },
    Rest {
        after: String,
    },
    End,
}

impl ListingState {
    async fn next(
        self,
        dfs: &Client,
        path: &str,
    ) -> Result<Option<(String, Self)>, RemoteException> {
        let (mut text, after) = match self {
            Self::Text { text, after } => (text, after),
            Self::Rest { after } => {
                let page = page(dfs, path, &after).await?;
                let separator = if page.entries.is_empty() { "" } else { ",\n" };
                (
                    format!("{separator}{}", join_entries(&page)),
                    next_page(&page),
                )
            }
            Self::End => return Ok(None),
        };
        let next = match after {
            Some(after) => Self::Rest { after },
            None => {
                text.push_str("]}}");
                Self::End
            }
        };
        Ok(Some((text, next)))
    }
}
