//! Messages for a NameNode's HA state, used by HAServiceProtocol and by ClientProtocol's
//! `getHAServiceState`.

use hadal_protobuf::protobuf;

protobuf! {
    /// The role of a NameNode.
    pub enum HaServiceState {
        /// Starting up or changing roles.
        Initializing = 0;
        /// Serves clients.
        Active = 1;
        /// Ready to take over.
        Standby = 2;
        /// Serves reads to clients that opt in.
        Observer = 3;
    }

    /// The response to `getHAServiceState`.
    #[derive(Copy)]
    pub message HaServiceStateResponseProto {
        /// The NameNode's current role.
        required enum<HaServiceState> state = 1;
    }

    /// The response to HAServiceProtocol's `getServiceStatus`.
    pub message GetServiceStatusResponseProto {
        /// The NameNode's current role.
        required enum<HaServiceState> state = 1;
        /// Whether the NameNode is ready to take over.
        optional bool ready_to_become_active = 2;
        /// The reason the NameNode is not ready.
        optional string not_ready_reason = 3;
    }

    /// Identifies the source of a state change request.
    #[derive(Copy)]
    pub message StateChangeRequestInfoProto {
        /// The source. A value of 1 means that an operator forced the change.
        required uint32 req_source = 1;
    }

    /// The request for HAServiceProtocol's `transitionToActive`, `transitionToStandby` and
    /// `transitionToObserver`.
    #[derive(Copy)]
    pub message TransitionRequestProto {
        /// The source of the request.
        required StateChangeRequestInfoProto req_info = 1;
    }
}
