//! Stops a NameNode gracefully.

use super::controller::SharedController;
use hadal_env::Env;
use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;

/// How often to check whether the handover has ended.
const POLL_MS: u64 = 10;

type Handover = Pin<Box<dyn Future<Output = ()>>>;

/// A handle for stopping the NameNode that receives a clone of it in [`crate::Threads`].
#[derive(Clone, Default)]
pub struct GracefulStop(Rc<Cell<Option<Handover>>>);

impl GracefulStop {
    pub(crate) fn attach(&self, env: impl Env, controller: SharedController) {
        self.0.set(Some(Box::pin(async move {
            controller.update().handle_stop(env.now());
            while !controller.read().may_exit(env.now()) {
                env.sleep_until(env.now().after_ms(POLL_MS)).await;
            }
        })));
    }

    /// Hands the active role to a standby, if one is ready. Await this while the NameNode is still
    /// running, and then end the process. It takes 10 s at most.
    pub async fn before_exit(self) {
        if let Some(handover) = self.0.take() {
            handover.await;
        }
    }
}
