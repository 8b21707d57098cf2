//! ProtocolMetaInfo (`ProtocolInfo.proto`), which clients use to discover the methods that a server
//! supports.
//!
//! Hadoop identifies a method by a hash of its Java signature, so the server has to know the names
//! of the Java classes that `protoc` generates.

use crate::rpc::{Call, RpcError};
use hadal_protobuf::protobuf;
use prost::Message;

/// The protocol name that requests carry.
pub const NAME: &str = "org.apache.hadoop.ipc.ProtocolMetaInfoPB";

const RPC_KIND: &str = "RPC_PROTOCOL_BUFFER";
/// The version shared by all HDFS protocols.
const VERSION: u64 = 1;
/// The Java type of each method's first parameter. The first entry applies before Hadoop 3.3, and
/// the second applies to 3.3 and later.
const CONTROLLERS: [&str; 2] = [
    "com.google.protobuf.RpcController",
    "org.apache.hadoop.thirdparty.protobuf.RpcController",
];

/// A protocol that a server speaks.
pub struct Protocol {
    /// The name in the header of each call.
    pub name: &'static str,
    /// The Java interface name that clients use to query the protocol.
    pub interface: &'static str,
    /// The supported methods, grouped by the Java class that contains their messages.
    pub methods: &'static [(&'static str, &'static [&'static str])],
}

protobuf! {
    /// The request for `getProtocolVersions` and `getProtocolSignature`. Only the latter sets
    /// `rpc_kind`.
    message ProtocolQuery {
        required string protocol = 1;
        optional string rpc_kind = 2;
    }

    message Versions {
        repeated VersionsOfKind kinds = 1;
    }

    message VersionsOfKind {
        required string rpc_kind = 1;
        repeated uint64 versions = 2 [packed = false];
    }

    message Signatures {
        repeated Signature versions = 1;
    }

    message Signature {
        required uint64 version = 1;
        repeated uint32 methods = 2 [packed = false];
    }
}

/// Handles a ProtocolMetaInfo call for a server that speaks `protocols`. Returns the
/// length-prefixed response, or `None` if the method is unknown.
///
/// # Errors
/// Fails if the request is malformed.
pub fn answer(call: &Call, protocols: &[&Protocol]) -> Result<Option<Vec<u8>>, RpcError> {
    let find = || {
        let query: ProtocolQuery = call.request()?;
        let is_supported_kind = query.rpc_kind.is_none_or(|kind| kind == RPC_KIND);
        let mut protocols = protocols.iter().filter(|_| is_supported_kind);
        Ok(protocols
            .find(|candidate| [candidate.interface, candidate.name].contains(&&*query.protocol)))
    };
    Ok(match &*call.method.method_name {
        "getProtocolVersions" => {
            let kinds = find()?.map(|_| VersionsOfKind {
                rpc_kind: RPC_KIND.into(),
                versions: vec![VERSION],
            });
            let kinds = kinds.into_iter().collect();
            Some(Versions { kinds }.encode_length_delimited_to_vec())
        }
        "getProtocolSignature" => {
            let versions = find()?.map(|protocol| protocol.signature());
            let versions = versions.into_iter().collect();
            Some(Signatures { versions }.encode_length_delimited_to_vec())
        }
        _ => None,
    })
}

impl Protocol {
    fn signature(&self) -> Signature {
        let mut methods = Vec::new();
        for (class, names) in self.methods {
            for name in *names {
                methods.extend(CONTROLLERS.map(|controller| fingerprint(class, name, controller)));
            }
        }
        Signature {
            version: VERSION,
            methods,
        }
    }
}

/// Reimplements Hadoop's `ProtocolSignature.getFingerprint`.
fn fingerprint(class: &str, method: &str, controller: &str) -> u32 {
    let capitalized = method[..1].to_ascii_uppercase() + &method[1..];
    let (request, response) = match method {
        "versionRequest" => ("Version", "Version"),
        "getFsStats" => ("GetFsStatus", "GetFsStats"),
        "getHAServiceState" => ("HAServiceState", "HAServiceState"),
        _ => (&*capitalized, &*capitalized),
    };
    let response = java_hash(&format!("{class}${response}ResponseProto"));
    let start = java_hash(method).wrapping_add(response.wrapping_mul(31));
    let parameters = [controller, &format!("{class}${request}RequestProto")];
    parameters.iter().fold(start, |hash, parameter| {
        hash.wrapping_mul(31) ^ java_hash(parameter)
    })
}

/// Reimplements Java's `String.hashCode`.
fn java_hash(text: &str) -> u32 {
    text.encode_utf16().fold(0, |hash: u32, unit| {
        hash.wrapping_mul(31).wrapping_add(unit.into())
    })
}
