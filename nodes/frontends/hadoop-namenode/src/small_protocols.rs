//! Calls made by `hdfs haadmin`, `hdfs groups` and the monitor in Hadoop's Router, which use
//! separate protocols on the same port.

use crate::answer::{CallResult, Failure, parts, response};
use crate::cluster::ha_state;
use crate::rpc_call::RpcCall;
use hadal_env::Sockets;
use hadal_hadoop::client::{
    EmptyProto, GetGroupsForUserResponseProto, GetServiceStatusResponseProto, TextProto,
    TransitionRequestProto, VersionResponseProto,
};
use hadal_hadoop::exception;
use hadal_proto::admin;
use hadal_types::HaState;

/// The request source that marks a transition as forced by an operator.
const REQUEST_BY_USER_FORCED: u32 = 1;

impl<E: Sockets> RpcCall<'_, E> {
    pub(crate) async fn get_service_status(&self) -> CallResult {
        let state = self.service_state().await?;
        // Any user may ask for the status, so this skips the superuser check of `admin_call`.
        let diagnosed = self
            .front_end
            .namenode
            .admin(admin::Request::Diagnose)
            .await?;
        let mut obstacle =
            parts!(diagnosed, admin::Response::Diagnosis { diagnosis } => diagnosis.not_ready);
        if !obstacle.is_empty() && self.is_in_safe_mode().await {
            // Scripts match on HDFS's wording.
            obstacle = format!("The NameNode is in safemode. Details: {obstacle}");
        }
        response(&GetServiceStatusResponseProto {
            state: ha_state(state).into(),
            ready_to_become_active: Some(obstacle.is_empty()),
            not_ready_reason: Some(obstacle).filter(|it| !it.is_empty()),
        })
    }

    pub(crate) async fn version_request(&self) -> CallResult {
        // As in HDFS, any user may ask.
        let status = self.front_end.namenode.admin(admin::Request::GetStatus);
        let status = parts!(status.await?, admin::Response::Status { status } => status);
        response(&VersionResponseProto::new(&status))
    }

    pub(crate) async fn monitor_health(&self) -> CallResult {
        let health = self.admin_call(admin::Request::CheckHealth).await?;
        let (healthy, reason) =
            parts!(health, admin::Response::Health { healthy, reason } => (healthy, reason));
        if !healthy {
            let class = "org.apache.hadoop.ha.HealthCheckFailedException";
            return Err(Failure::new(class, reason));
        }
        response(&EmptyProto {})
    }

    pub(crate) async fn transition(&self, to: HaState) -> CallResult {
        let request: TransitionRequestProto = self.request()?;
        let force = request.req_info.req_source == REQUEST_BY_USER_FORCED;
        // Only a tool that is configured for manual failover sends this, as after an import. It has
        // just demoted the other NameNode, and would fence this one if it were refused.
        if to == HaState::Active && !force && self.front_end.shared.options.automatic_failover {
            return self.graceful_failover().await;
        }
        self.change_state(admin::Request::Transition { to, force })
            .await
    }

    /// Makes this NameNode the active one, as its ZKFC would in HDFS.
    pub(crate) async fn graceful_failover(&self) -> CallResult {
        let status = self.front_end.namenode.admin(admin::Request::GetStatus);
        let to = parts!(status.await?, admin::Response::Status { status } => status.name);
        self.change_state(admin::Request::Failover {
            to,
            force_fence: false,
            force_active: false,
        })
        .await
    }

    /// Requests a role change, and reports a refusal as HDFS does.
    async fn change_state(&self, request: admin::Request) -> CallResult {
        match self.admin_command(request).await {
            Err(Failure {
                class: exception::ILLEGAL_ARGUMENT,
                mut message,
                ..
            }) => {
                if self.is_in_safe_mode().await {
                    // Scripts match on HDFS's wording.
                    message += ". NameNode still not leave safemode";
                }
                Err(Failure::new(exception::SERVICE_FAILED, message))
            }
            outcome => outcome,
        }
    }

    async fn is_in_safe_mode(&self) -> bool {
        let action = admin::SafeModeAction::Get;
        let answer = self
            .front_end
            .namenode
            .admin(admin::Request::SafeMode { action });
        matches!(answer.await, Ok(admin::Response::SafeMode { on: true, .. }))
    }

    pub(crate) async fn get_groups_for_user(&self) -> CallResult {
        let TextProto { value: user } = self.request()?;
        // Without arguments, `hdfs groups` asks about the caller's full principal.
        let user = self.user_name(&user)?;
        let requester = self.session.user.requester();
        let groups = self.front_end.groups_of(&user, &requester).await;
        let groups = groups.map_err(|reason| Failure::new(exception::IO, reason))?;
        response(&GetGroupsForUserResponseProto { groups })
    }
}
