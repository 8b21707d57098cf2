//! Messages for setting quotas.

use crate::hdfs::StorageTypeProto;
use hadal_proto::client::QuotaChange;
use hadal_proto::storage::StorageType;
use hadal_proto::{Fault, FaultClass};
use hadal_protobuf::protobuf;

protobuf! {
    /// The request for `setQuota`. See [`quota_change`] for the special values.
    pub message SetQuotaRequestProto {
        /// The directory to set the quota on.
        required string path = 1;
        /// The limit on the number of files and directories.
        required int64 namespace_quota = 2;
        /// The limit on bytes stored, counting every replica, either overall or for one storage
        /// type.
        required int64 storagespace_quota = 3;
        /// The type that `storagespace_quota` applies to. Absent for the overall quota.
        optional enum<StorageTypeProto> storage_type = 4;
    }
}

/// Interprets a quota value from a request: -1 clears the quota, and `Long.MAX_VALUE` leaves it
/// unchanged. Returns `None` for any other negative number.
#[must_use]
pub fn quota_change(sent: i64) -> Option<QuotaChange> {
    Some(match sent {
        -1 => QuotaChange::Clear,
        i64::MAX => QuotaChange::Keep,
        _ => QuotaChange::Set {
            limit: sent.try_into().ok()?,
        },
    })
}

/// HDFS's storage types, in the order of their protocol numbers, which start at 1.
const STORAGE_TYPES: [&str; 6] = ["DISK", "SSD", "ARCHIVE", "RAM_DISK", "PROVIDED", "NVDIMM"];

/// Parses the name of the storage type that a quota applies to, ignoring case.
///
/// # Errors
/// Returns `Unsupported` for a type that only HDFS has, and `InvalidArgument` for an unknown one.
pub fn quota_type_by_name(name: &str) -> Result<StorageType, Fault> {
    StorageType::from_hdfs_name(name).ok_or_else(|| {
        let class = if STORAGE_TYPES.iter().any(|it| it.eq_ignore_ascii_case(name)) {
            FaultClass::Unsupported
        } else {
            FaultClass::InvalidArgument
        };
        let message = format!("Storage type {name} is not supported; use SSD, DISK or ARCHIVE");
        Fault::new(class, message)
    })
}

/// Converts the protocol number of the storage type that a quota applies to.
///
/// # Errors
/// See [`quota_type_by_name`].
pub fn quota_type_by_number(number: i32) -> Result<StorageType, Fault> {
    match (1_i32..)
        .zip(STORAGE_TYPES)
        .find(|(known, _)| *known == number)
    {
        Some((_, name)) => quota_type_by_name(name),
        None => quota_type_by_name(&number.to_string()),
    }
}
