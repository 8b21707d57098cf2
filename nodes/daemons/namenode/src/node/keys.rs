//! Connects the namesystem, its [`KeyQueues`](hadal_namesystem::KeyQueues) and the KMS.

use super::Node;
use hadal_env::Env;
use hadal_namesystem::{KeyFetch, KeyOutput};
use std::rc::Rc;

impl<E: Env> Node<E> {
    /// Hands keys to the calls that are waiting for one, and starts the fetches that are due.
    pub(super) fn supply_keys(self: &Rc<Self>) {
        let mut slot = self.namesystem.borrow_mut();
        let Some(namesystem) = slot.as_mut() else {
            return;
        };
        let mut queues = self.key_queues.borrow_mut();
        while let Some(request) = namesystem.poll_key_request() {
            queues.handle_request(self.env.now(), request);
        }
        let mut fetches = Vec::new();
        while let Some(output) = queues.poll_output() {
            match output {
                KeyOutput::Fetch(fetch) => fetches.push(fetch),
                // Tickets are never reused, so a namespace that was reloaded ignores an old answer.
                KeyOutput::Answer(request, key) => {
                    namesystem.handle_key(&request, key);
                    self.kick();
                }
            }
        }
        // A runtime may poll a new task at once.
        drop((slot, queues));
        for fetch in fetches {
            self.env
                .spawn("namenode keys", Rc::clone(self).fetch_keys(fetch));
        }
    }

    async fn fetch_keys(self: Rc<Self>, fetch: KeyFetch) {
        let outcome = (self.config.kms.source)(&fetch).await;
        let (now, mut counters) = (self.env.now(), self.activity.counters());
        counters.key_fetches.record(now.since(fetch.started));
        if let Err(fault) = &outcome {
            counters.failed_key_fetches += 1;
            if let Some(suppressed) = self.event_limit.admit(now) {
                tracing::warn!(
                    "cannot get file keys for {:?}: {}{suppressed}",
                    fetch.key_name,
                    fault.message
                );
            }
        }
        self.key_queues
            .borrow_mut()
            .handle_fetched(now, fetch, outcome);
        self.kick();
    }
}
