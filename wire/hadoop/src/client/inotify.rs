//! Messages for the change feed, from `inotify.proto`. Hadoop's signed integers are declared as
//! unsigned where they are never negative, which does not change their encoding.

use super::{AclEntryProto, XAttrProto};
use crate::hdfs::FsPermissionProto;
use hadal_proto::Fault;
use hadal_proto::client::XAttr;
use hadal_proto::feed::{Change, Event, EventPage};
use hadal_protobuf::protobuf;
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

protobuf! {
    message EventsListProto {
        required int64 first_txid = 2;
        required int64 last_txid = 3;
        required uint64 sync_txid = 4;
        repeated EventBatchProto batch = 5;
    }

    message EventBatchProto {
        required uint64 txid = 1;
        repeated EventProto events = 2;
    }

    /// An encoded event of the given kind.
    message EventProto {
        required uint32 kind = 1;
        required Vec<u8> contents = 2;
    }

    message CreateEventProto {
        required uint32 kind = 1;
        required string path = 2;
        required uint64 ctime = 3;
        required string owner_name = 4;
        required string group_name = 5;
        required FsPermissionProto perms = 6;
        optional uint32 replication = 7;
        optional bool overwrite = 9;
        optional uint64 default_block_size = 10;
        optional bool erasure_coded = 11;
    }

    /// `CloseEventProto` and `TruncateEventProto`, which have the same layout.
    message LengthEventProto {
        required string path = 1;
        required int64 file_size = 2;
        required uint64 timestamp = 3;
    }

    message AppendEventProto {
        required string path = 1;
        optional bool new_block = 2;
    }

    message RenameEventProto {
        required string src_path = 1;
        required string dest_path = 2;
        required uint64 timestamp = 3;
    }

    message UnlinkEventProto {
        required string path = 1;
        required uint64 timestamp = 2;
    }

    message MetadataEventProto {
        required string path = 1;
        required uint32 kind = 2;
        optional uint64 mtime = 3;
        optional uint64 atime = 4;
        optional uint32 replication = 5;
        optional string owner_name = 6;
        optional string group_name = 7;
        optional FsPermissionProto perms = 8;
        repeated AclEntryProto acls = 9;
        repeated XAttrProto x_attrs = 10;
        optional bool x_attrs_removed = 11;
    }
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
