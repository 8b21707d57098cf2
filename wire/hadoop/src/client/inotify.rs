//! Messages for the change feed, from `inotify.proto`. Hadoop's signed integers are declared as
//! unsigned where they are never negative, which does not change their encoding.

use super::{AclEntryProto, XAttrProto};
use crate::hdfs::FsPermissionProto;
use hadal_proto::Fault;
use hadal_proto::client::XAttr;
use hadal_proto::feed::{Change, Event, EventPage};
use hadal_types::TxId;
use prost::Message;

const EVENT_CREATE: u32 = 0;
const EVENT_CLOSE: u32 = 1;
const EVENT_APPEND: u32 = 2;
const EVENT_RENAME: u32 = 3;
const EVENT_METADATA: u32 = 4;
const EVENT_UNLINK: u32 = 5;
const EVENT_TRUNCATE: u32 = 6;

const INODE_FILE: u32 = 0;
const INODE_DIRECTORY: u32 = 1;

const META_TIMES: u32 = 0;
const META_REPLICATION: u32 = 1;
const META_OWNER: u32 = 2;
const META_PERMS: u32 = 3;
const META_ACLS: u32 = 4;
const META_XATTRS: u32 = 5;

/// The response to `getEditsFromTxid`.
#[derive(Clone, PartialEq, Message)]
pub struct GetEditsFromTxidResponseProto {
    #[prost(message, required, tag = "1")]
    events_list: EventsListProto,
}

#[derive(Clone, PartialEq, Message)]
struct EventsListProto {
    #[prost(int64, required, tag = "2")]
    first_txid: i64,
    #[prost(int64, required, tag = "3")]
    last_txid: i64,
    #[prost(uint64, required, tag = "4")]
    sync_txid: u64,
    #[prost(message, repeated, tag = "5")]
    batch: Vec<EventBatchProto>,
}

#[derive(Clone, PartialEq, Message)]
struct EventBatchProto {
    #[prost(uint64, required, tag = "1")]
    txid: u64,
    #[prost(message, repeated, tag = "2")]
    events: Vec<EventProto>,
}

/// An encoded event of the given kind.
#[derive(Clone, PartialEq, Message)]
struct EventProto {
    #[prost(uint32, required, tag = "1")]
    kind: u32,
    #[prost(bytes = "vec", required, tag = "2")]
    contents: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct CreateEventProto {
    #[prost(uint32, required, tag = "1")]
    kind: u32,
    #[prost(string, required, tag = "2")]
    path: String,
    #[prost(uint64, required, tag = "3")]
    ctime: u64,
    #[prost(string, required, tag = "4")]
    owner_name: String,
    #[prost(string, required, tag = "5")]
    group_name: String,
    #[prost(message, required, tag = "6")]
    perms: FsPermissionProto,
    #[prost(uint32, optional, tag = "7")]
    replication: Option<u32>,
    #[prost(bool, optional, tag = "9")]
    overwrite: Option<bool>,
    #[prost(uint64, optional, tag = "10")]
    default_block_size: Option<u64>,
    #[prost(bool, optional, tag = "11")]
    erasure_coded: Option<bool>,
}

/// `CloseEventProto` and `TruncateEventProto`, which have the same layout.
#[derive(Clone, PartialEq, Message)]
struct LengthEventProto {
    #[prost(string, required, tag = "1")]
    path: String,
    #[prost(int64, required, tag = "2")]
    file_size: i64,
    #[prost(uint64, required, tag = "3")]
    timestamp: u64,
}

#[derive(Clone, PartialEq, Message)]
struct AppendEventProto {
    #[prost(string, required, tag = "1")]
    path: String,
    #[prost(bool, optional, tag = "2")]
    new_block: Option<bool>,
}

#[derive(Clone, PartialEq, Message)]
struct RenameEventProto {
    #[prost(string, required, tag = "1")]
    src_path: String,
    #[prost(string, required, tag = "2")]
    dest_path: String,
    #[prost(uint64, required, tag = "3")]
    timestamp: u64,
}

#[derive(Clone, PartialEq, Message)]
struct UnlinkEventProto {
    #[prost(string, required, tag = "1")]
    path: String,
    #[prost(uint64, required, tag = "2")]
    timestamp: u64,
}

#[derive(Clone, PartialEq, Message)]
struct MetadataEventProto {
    #[prost(string, required, tag = "1")]
    path: String,
    #[prost(uint32, required, tag = "2")]
    kind: u32,
    #[prost(uint64, optional, tag = "3")]
    mtime: Option<u64>,
    #[prost(uint64, optional, tag = "4")]
    atime: Option<u64>,
    #[prost(uint32, optional, tag = "5")]
    replication: Option<u32>,
    #[prost(string, optional, tag = "6")]
    owner_name: Option<String>,
    #[prost(string, optional, tag = "7")]
    group_name: Option<String>,
    #[prost(message, optional, tag = "8")]
    perms: Option<FsPermissionProto>,
    #[prost(message, repeated, tag = "9")]
    acls: Vec<AclEntryProto>,
    #[prost(message, repeated, tag = "10")]
    x_attrs: Vec<XAttrProto>,
    #[prost(bool, optional, tag = "11")]
    x_attrs_removed: Option<bool>,
}

impl GetEditsFromTxidResponseProto {
    /// Converts the page that the NameNode returned for a request that starts at `from`.
    ///
    /// # Errors
    /// Fails if an extended attribute has an unknown namespace.
    pub fn new(from: TxId, page: EventPage) -> Result<Self, Fault> {
        // For the Java client, -1 means that nothing is new. Otherwise, it continues after the last
        // txid, and throws MissingEventsException if the first txid is not the one it requested.
        let (first_txid, last_txid) = match page.next > from {
            true => (page.first.0 as i64, page.next.0 as i64 - 1),
            false => (-1, -1),
        };
        let mut batches = Vec::with_capacity(page.batches.len());
        for batch in page.batches {
            let (txid, time_ms) = (batch.txid.0, batch.time_ms);
            let events = batch.events.into_iter().map(|it| convert(it, time_ms));
            let events = events.collect::<Result<_, _>>()?;
            batches.push(EventBatchProto { txid, events });
        }
        let events_list = EventsListProto {
            first_txid,
            last_txid,
            sync_txid: page.committed.0,
            batch: batches,
        };
        Ok(Self { events_list })
    }
}

fn wrap(kind: u32, event: &impl Message) -> EventProto {
    let contents = event.encode_to_vec();
    EventProto { kind, contents }
}

fn perms(permission: u16) -> FsPermissionProto {
    let perm = permission.into();
    FsPermissionProto { perm }
}

fn metadata(path: String, kind: u32, fill: impl FnOnce(&mut MetadataEventProto)) -> EventProto {
    let mut event = MetadataEventProto {
        path,
        kind,
        ..Default::default()
    };
    fill(&mut event);
    wrap(EVENT_METADATA, &event)
}

fn xattr_event(path: String, xattr: XAttr, is_removed: bool) -> Result<EventProto, Fault> {
    let xattr = XAttrProto::try_from(xattr)?;
    Ok(metadata(path, META_XATTRS, |event| {
        event.x_attrs.push(xattr);
        event.x_attrs_removed = Some(is_removed);
    }))
}

fn convert(Event { path, change }: Event, timestamp: u64) -> Result<EventProto, Fault> {
    let created = |kind, path, owner_name, group_name, permission| CreateEventProto {
        kind,
        path,
        ctime: timestamp,
        owner_name,
        group_name,
        perms: perms(permission),
        ..Default::default()
    };
    let resized = |path, length: Option<u64>| LengthEventProto {
        path,
        file_size: length.map_or(-1, |length| length as i64),
        timestamp,
    };
    Ok(match change {
        Change::Mkdir {
            owner,
            group,
            permission,
        } => {
            let event = created(INODE_DIRECTORY, path, owner, group, permission);
            wrap(EVENT_CREATE, &event)
        }
        Change::Create {
            owner,
            group,
            permission,
            replication,
            block_size,
            overwrite,
            is_striped,
        } => {
            let event = CreateEventProto {
                replication: Some(replication.into()),
                overwrite: Some(overwrite),
                default_block_size: Some(block_size),
                erasure_coded: Some(is_striped),
                ..created(INODE_FILE, path, owner, group, permission)
            };
            wrap(EVENT_CREATE, &event)
        }
        Change::Close { length } => wrap(EVENT_CLOSE, &resized(path, length)),
        Change::Truncate { length } => wrap(EVENT_TRUNCATE, &resized(path, Some(length))),
        Change::Append { new_block } => {
            let new_block = Some(new_block);
            wrap(EVENT_APPEND, &AppendEventProto { path, new_block })
        }
        Change::Rename { to } => {
            let event = RenameEventProto {
                src_path: path,
                dest_path: to,
                timestamp,
            };
            wrap(EVENT_RENAME, &event)
        }
        Change::Unlink => wrap(EVENT_UNLINK, &UnlinkEventProto { path, timestamp }),
        Change::Times {
            modified_ms,
            accessed_ms,
        } => metadata(path, META_TIMES, |event| {
            event.mtime = Some(modified_ms);
            event.atime = Some(accessed_ms);
        }),
        Change::Replication { replication } => metadata(path, META_REPLICATION, |event| {
            event.replication = Some(replication.into());
        }),
        Change::Owner { owner, group } => metadata(path, META_OWNER, |event| {
            event.owner_name = Some(owner);
            event.group_name = Some(group);
        }),
        Change::Permission { permission } => metadata(path, META_PERMS, |event| {
            event.perms = Some(perms(permission));
        }),
        Change::Acl {
            permission,
            entries,
        } => metadata(path, META_ACLS, |event| {
            event.perms = Some(perms(permission));
            event.acls = entries.into_iter().map(AclEntryProto::from).collect();
        }),
        Change::SetXAttr { xattr } => xattr_event(path, xattr, false)?,
        Change::RemoveXAttr { name } => {
            let value = Vec::new();
            xattr_event(path, XAttr { name, value }, true)?
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn java_client_can_tell_missing_events_from_no_events() {
        let range = |first| {
            let page = EventPage::empty(TxId(first), TxId(20));
            let response = GetEditsFromTxidResponseProto::new(TxId(5), page);
            let list = response.unwrap().events_list;
            (list.first_txid, list.last_txid)
        };
        assert_eq!(range(5), (-1, -1));
        assert_eq!(range(10), (10, 9));
    }
}
