//! Maps Hadal's faults to Java exceptions. Clients use the class name to decide how to react.

use hadal_proto::{Fault, FaultClass, JavaException};

/// The NameNode cannot serve the call in its current role. The client should try another NameNode.
pub const STANDBY: &str = "org.apache.hadoop.ipc.StandbyException";
/// An observer cannot serve the call. Only clients that send a state ID understand this.
pub const RETRY_ON_ACTIVE: &str = "org.apache.hadoop.ipc.ObserverRetryOnActiveException";
/// A NameNode refused to change its HA state.
pub const SERVICE_FAILED: &str = "org.apache.hadoop.ha.ServiceFailedException";
/// The client should retry the call.
pub const RETRIABLE: &str = "org.apache.hadoop.ipc.RetriableException";
/// The request violates the protocol.
pub const RPC_SERVER: &str = "org.apache.hadoop.ipc.RpcServerException";
/// The protocol has no such method.
pub const NO_SUCH_METHOD: &str = "org.apache.hadoop.ipc.RpcNoSuchMethodException";
/// The server has no such protocol.
pub const NO_SUCH_PROTOCOL: &str = "org.apache.hadoop.ipc.RpcNoSuchProtocolException";
/// HDFS has this method, but Hadal does not support it.
pub const UNSUPPORTED: &str = "java.lang.UnsupportedOperationException";
/// HDFS itself does not support this combination of arguments.
pub const UNSUPPORTED_ACTION: &str =
    "org.apache.hadoop.hdfs.server.namenode.UnsupportedActionException";
/// An argument is invalid.
pub const ILLEGAL_ARGUMENT: &str = "java.lang.IllegalArgumentException";
/// No such file or directory.
pub const FILE_NOT_FOUND: &str = "java.io.FileNotFoundException";
/// Any error without a more specific class.
pub const IO: &str = "java.io.IOException";
/// The user does not have permission.
pub const ACCESS_CONTROL: &str = "org.apache.hadoop.security.AccessControlException";
/// An argument is invalid. A subclass of [`ILLEGAL_ARGUMENT`].
pub const HADOOP_ILLEGAL_ARGUMENT: &str = "org.apache.hadoop.HadoopIllegalArgumentException";
/// A cache directive does not exist.
pub const INVALID_REQUEST: &str = "org.apache.hadoop.fs.InvalidRequestException";
/// A path is malformed. A subclass of [`HADOOP_ILLEGAL_ARGUMENT`].
pub const INVALID_PATH: &str = "org.apache.hadoop.fs.InvalidPathException";
/// The NameNode is in safe mode, and a retry will not help.
pub const SAFE_MODE: &str = "org.apache.hadoop.hdfs.server.namenode.SafeModeException";
/// The client is not allowed to connect.
pub const AUTHORIZATION: &str = "org.apache.hadoop.security.authorize.AuthorizationException";
/// A token is forged, expired or cancelled.
pub const INVALID_TOKEN: &str = "org.apache.hadoop.security.token.SecretManager$InvalidToken";
/// The Go client tried to create a striped file. This is not a real class: that client prints only
/// the class name, so the name has to explain the error.
pub const CLIENT_CANNOT_STRIPE: &str = "hadal.ClientDoesNotSupportErasureCodingException";

/// Returns the exception class that HDFS throws for this fault.
#[must_use]
pub fn class_of(fault: &Fault) -> &'static str {
    fault.exception.map_or_else(|| default_class(fault), name)
}

/// Returns the exception class and message that HDFS reports when a client asks for the link target
/// of a path that is not a symbolic link.
#[must_use]
pub fn not_a_link(path: &str, exists: bool) -> (&'static str, String) {
    match exists {
        true => (IO, format!("Path {path} is not a symbolic link")),
        false => (FILE_NOT_FOUND, format!("File does not exist: {path}")),
    }
}

fn name(exception: JavaException) -> &'static str {
    match exception {
        JavaException::Io => IO,
        JavaException::HadoopIllegalArgument => HADOOP_ILLEGAL_ARGUMENT,
        JavaException::InvalidPath => INVALID_PATH,
        JavaException::Assertion => "java.lang.AssertionError",
        JavaException::AccessControl => ACCESS_CONTROL,
        JavaException::MaxDirectoryItems => {
            "org.apache.hadoop.hdfs.protocol.FSLimitException$MaxDirectoryItemsExceededException"
        }
        JavaException::PathComponentTooLong => {
            "org.apache.hadoop.hdfs.protocol.FSLimitException$PathComponentTooLongException"
        }
        JavaException::PathIsNotDirectory => "org.apache.hadoop.fs.PathIsNotDirectoryException",
        JavaException::NameQuota => "org.apache.hadoop.hdfs.protocol.NSQuotaExceededException",
        JavaException::SpaceQuota => "org.apache.hadoop.hdfs.protocol.DSQuotaExceededException",
        JavaException::TypeQuota => {
            "org.apache.hadoop.hdfs.protocol.QuotaByStorageTypeExceededException"
        }
        JavaException::StartAfterNotFound => {
            "org.apache.hadoop.fs.DirectoryListingStartAfterNotFoundException"
        }
        JavaException::NoEcPolicySet => "org.apache.hadoop.hdfs.protocol.NoECPolicySetException",
        JavaException::UnknownCryptoProtocolVersion => {
            "org.apache.hadoop.hdfs.UnknownCryptoProtocolVersionException"
        }
        JavaException::Acl => "org.apache.hadoop.hdfs.protocol.AclException",
        JavaException::XAttrNotFound => "org.apache.hadoop.hdfs.protocol.XAttrNotFoundException",
        JavaException::Snapshot => "org.apache.hadoop.hdfs.protocol.SnapshotException",
        JavaException::SnapshotAccessControl => {
            "org.apache.hadoop.hdfs.protocol.SnapshotAccessControlException"
        }
        JavaException::ObserverRetryOnActive => RETRY_ON_ACTIVE,
        JavaException::SafeMode => SAFE_MODE,
        JavaException::InvalidToken => INVALID_TOKEN,
    }
}

fn default_class(fault: &Fault) -> &'static str {
    match fault.class {
        // HDFS also throws this when it expects a file but finds a directory.
        FaultClass::NotFound | FaultClass::IsDirectory => FILE_NOT_FOUND,
        FaultClass::AlreadyExists => "org.apache.hadoop.fs.FileAlreadyExistsException",
        FaultClass::AccessDenied => ACCESS_CONTROL,
        FaultClass::ParentNotDirectory => "org.apache.hadoop.fs.ParentNotDirectoryException",
        FaultClass::NotEmpty => "org.apache.hadoop.fs.PathIsNotEmptyDirectoryException",
        FaultClass::InvalidArgument | FaultClass::BadRequest => ILLEGAL_ARGUMENT,
        // Startup safe mode ends automatically, so the client should retry.
        FaultClass::SafeMode if fault.is_retriable() => RETRIABLE,
        FaultClass::SafeMode => SAFE_MODE,
        FaultClass::Standby => STANDBY,
        FaultClass::JournalUnavailable
        | FaultClass::Busy
        | FaultClass::Retry
        | FaultClass::Restarting
        | FaultClass::WrongShard => RETRIABLE,
        FaultClass::LeaseExpired => "org.apache.hadoop.hdfs.server.namenode.LeaseExpiredException",
        FaultClass::AlreadyBeingCreated => {
            "org.apache.hadoop.hdfs.protocol.AlreadyBeingCreatedException"
        }
        FaultClass::RecoveryInProgress => {
            "org.apache.hadoop.hdfs.protocol.RecoveryInProgressException"
        }
        FaultClass::NotReplicatedYet => {
            "org.apache.hadoop.hdfs.server.namenode.NotReplicatedYetException"
        }
        FaultClass::QuotaExceeded => "org.apache.hadoop.hdfs.protocol.QuotaExceededException",
        FaultClass::Unsupported => UNSUPPORTED,
        FaultClass::Forbidden => AUTHORIZATION,
        FaultClass::InvalidToken => INVALID_TOKEN,
        FaultClass::Corrupt => "org.apache.hadoop.fs.ChecksumException",
        FaultClass::NoDatanodes
        | FaultClass::UnregisteredNode
        | FaultClass::ConditionFailed
        | FaultClass::NoSuchUpload
        | FaultClass::InvalidPart
        | FaultClass::PartTooSmall
        | FaultClass::NeedsCopy
        | FaultClass::IncorrectVersion
        | FaultClass::IdentityMismatch
        | FaultClass::Fenced
        | FaultClass::OutOfSync
        | FaultClass::DiskFailed
        | FaultClass::StaleReplica
        | FaultClass::Learner
        | FaultClass::Internal => IO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_automatic_safe_mode_is_retriable() {
        let class = |value| class_of(&Fault::new(FaultClass::SafeMode, "").with_value(value));
        assert!(class(0).ends_with(".SafeModeException"));
        assert_eq!(class(1), RETRIABLE);
    }
}
