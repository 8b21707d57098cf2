//! Pins every variant of the messages and edits, in each released format version.

mod samples;

use hadal_proto::{
    admin, client, datanode, edit, election, erasure, fault, feed, ha, image, import, nodes,
    object, qjournal, sharing, snapshot, staging, storage, ticket_login, transfer, upgrade, usage,
};

macro_rules! checks {
    ($($ty:ty),* $(,)?) => {
        [$((stringify!($ty), samples::round_trip::<$ty> as samples::RoundTrip)),*]
    };
}

/// Guarantee: the encoding of a released version never changes.
#[test]
fn released_encodings_are_stable() {
    let types = checks![
        admin::Request,
        admin::SafeModeAction,
        admin::Response,
        client::ClientCall,
        client::Reply,
        client::Response,
        client::PathListing,
        client::AclKind,
        client::QuotaChange,
        client::Request,
        datanode::Request,
        datanode::Response,
        datanode::Impairment,
        datanode::DigestRound,
        datanode::DigestRequest,
        datanode::ChangeKind,
        datanode::Action,
        edit::Edit,
        edit::EditOp,
        election::Request,
        election::Call,
        election::Response,
        election::Refusal,
        erasure::GroupHealth,
        erasure::GroupOutcome,
        erasure::AddedPolicy,
        erasure::Codec,
        erasure::FileLayout,
        erasure::PolicyState,
        fault::FaultClass,
        fault::JavaException,
        feed::Change,
        ha::Request,
        ha::Response,
        image::PutImage,
        image::GetImage,
        image::ImageReply,
        image::Request,
        image::Response,
        import::ImportPhase,
        import::LossKind,
        client::Login,
        client::HadoopProtocol,
        qjournal::Standing,
        qjournal::JournalStream,
        qjournal::BatchHead,
        qjournal::Request,
        qjournal::Call,
        qjournal::Response,
        snapshot::DiffChange,
        storage::StorageType,
        storage::StoragePolicy,
        ticket_login::Reply,
        ticket_login::CertificateRequest,
        ticket_login::CertificateGrant,
        ticket_login::Attestation,
        transfer::WriteBlock,
        transfer::WriteStage,
        transfer::ReadBlock,
        transfer::ReadPurpose,
        transfer::ReadReply,
        transfer::Request,
        transfer::Response,
        transfer::BlockChecksumKind,
        upgrade::UpgradeAction,
        admin::StopStep,
        election::Port,
        import::HdfsNode,
        nodes::NodeAction,
        nodes::NodeRecord,
        nodes::ServiceState,
        object::ChecksumAlgorithm,
        staging::Condition,
        staging::DirectoryKind,
        staging::Parents,
        staging::edits::Purpose,
        usage::SpaceOrder,
        nodes::Health,
        sharing::Resource,
        admin::Absence,
        datanode::LengthKind,
    ];
    let decoded = samples::decode_all(include_str!("messages.txt"), &types);
    expect_test::expect_file!["messages.txt"].assert_eq(&decoded);
}
