//! Routes reads to standbys and observers. If a NameNode cannot serve a read, the client tries the
//! next one, and finally falls back to the active NameNode.

use crate::error::{AttemptError, ClientError};
use crate::namenode::{Namenodes, Origin};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hadal_datastream::Observers;
use hadal_env::{Runtime, until};
use hadal_proto::client::{Request, Response};
use std::sync::OnceLock;

impl<R: Runtime> Namenodes<R> {
    /// Fetches the txid of the active NameNode's last committed edit.
    pub(crate) async fn msync(&self, origin: Option<&Origin>) -> Result<(), ClientError> {
        let started = self.runtime.now();
        // There is no need to inspect the reply, because every call records the reply's txid.
        self.send_to_active(Request::Msync, origin).await?;
        self.with_observers(|observers| observers.handle_synced(started));
        Ok(())
    }

    /// Sends a read to a standby or an observer. Returns `None` if none of them can serve it.
    pub(crate) async fn read_from_standby(
        &self,
        request: &Request,
    ) -> Option<Result<Response, ClientError>> {
        let now = self.runtime.now();
        if self.with_observers(|observers| observers.wants_msync(now))
            && let Err(error) = self.msync(None).await
        {
            return Some(Err(error));
        }
        self.refresh_states().await;
        let now = self.runtime.now();
        for namenode in self.with_observers(|observers| observers.candidates(now)) {
            let mut call = self.new_call(request.clone());
            call.from_standby = true;
            let (started, connected) = (self.runtime.now(), OnceLock::new());
            let attempt = self.attempt(namenode, &call, started, &connected);
            let deadline = started.after_ms(self.options.failover.standby_read_ms);
            match until(&self.runtime, deadline, attempt).await {
                Some(Ok(reply)) => {
                    self.record_txid(reply.txid);
                    self.with_observers(|observers| observers.handle_served(namenode));
                    return Some(Ok(reply.response));
                }
                Some(Err(AttemptError::Fault(fault))) if !fault.is_retriable() => {
                    self.with_observers(|observers| observers.handle_served(namenode));
                    return Some(Err(ClientError::Fault(fault)));
                }
                Some(Err(AttemptError::Fault(_))) => {
                    self.with_observers(|observers| observers.handle_rejected(namenode));
                }
                Some(Err(AttemptError::Net(_))) | None => {
                    let now = self.runtime.now();
                    self.with_observers(|observers| observers.handle_failed(now, namenode));
                }
            }
        }
        None
    }

    /// Queries the state of every NameNode whose role is unknown, skipping any that do not respond
    /// quickly.
    async fn refresh_states(&self) {
        let now = self.runtime.now();
        let unknown = self.with_observers(|observers| observers.take_unknown(now));
        let mut responses: FuturesUnordered<_> = unknown
            .into_iter()
            .map(|namenode| async move {
                let call = self.new_call(Request::GetServiceState);
                let reply = self.attempt(namenode, &call, now, &OnceLock::new()).await;
                (namenode, reply.map(|reply| reply.response))
            })
            .collect();
        if responses.is_empty() {
            return;
        }
        let deadline = now.after_ms(self.options.failover.head_start_ms);
        let collect_states = async {
            while let Some((namenode, result)) = responses.next().await {
                let now = self.runtime.now();
                self.with_observers(|observers| match result {
                    Ok(Response::ServiceState { state, .. }) => {
                        observers.handle_state(now, namenode, state);
                    }
                    _ => observers.handle_failed(now, namenode),
                });
            }
        };
        // NameNodes that respond too late are queried again after `STATE_MS`.
        let _ = until(&self.runtime, deadline, collect_states).await;
    }

    fn with_observers<T>(&self, f: impl FnOnce(&mut Observers) -> T) -> T {
        let mut observers = self.observers.lock();
        f(&mut observers)
    }
}
