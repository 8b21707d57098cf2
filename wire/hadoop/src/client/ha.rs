//! Messages for a NameNode's HA state, used by HAServiceProtocol and by ClientProtocol's
//! `getHAServiceState`.

/// The role of a NameNode.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum HaServiceState {
    /// Starting up or changing roles.
    Initializing = 0,
    /// Serves clients.
    Active = 1,
    /// Ready to take over.
    Standby = 2,
    /// Serves reads to clients that opt in.
    Observer = 3,
}

/// The response to `getHAServiceState`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct HaServiceStateResponseProto {
    /// The NameNode's current role.
    #[prost(enumeration = "HaServiceState", required, tag = "1")]
    pub state: i32,
}

/// The response to HAServiceProtocol's `getServiceStatus`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetServiceStatusResponseProto {
    /// The NameNode's current role.
    #[prost(enumeration = "HaServiceState", required, tag = "1")]
    pub state: i32,
    /// Whether the NameNode is ready to take over.
    #[prost(bool, optional, tag = "2")]
    pub ready_to_become_active: Option<bool>,
    /// The reason the NameNode is not ready.
    #[prost(string, optional, tag = "3")]
    pub not_ready_reason: Option<String>,
}

/// Identifies the source of a state change request.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct StateChangeRequestInfoProto {
    /// The source. A value of 1 means that an operator forced the change.
    #[prost(uint32, required, tag = "1")]
    pub req_source: u32,
}

/// The request for HAServiceProtocol's `transitionToActive`, `transitionToStandby` and
/// `transitionToObserver`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct TransitionRequestProto {
    /// The source of the request.
    #[prost(message, required, tag = "1")]
    pub req_info: StateChangeRequestInfoProto,
}
