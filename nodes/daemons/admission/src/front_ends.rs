//! Connects a node to the limits of the front ends that run outside its shards.

use hadal_proto::sharing::{Shortage, UserShares};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};

/// A process runs one node.
static RESOURCES: Mutex<Vec<Weak<dyn SharedResource>>> = Mutex::new(Vec::new());

/// Something that a front end divides among users.
pub trait SharedResource: Send + Sync {
    /// Describes the resource if it has recently run short.
    fn shortage(&self) -> Option<Shortage>;

    /// Replaces the users' weights and limits.
    fn apply_shares(self: Arc<Self>, shares: &UserShares);
}

/// Adds a resource. Call this before the node starts, or it misses the current shares.
pub fn register(resource: &Arc<impl SharedResource + 'static>) {
    let resource = Arc::downgrade(resource);
    RESOURCES.lock().push(resource);
}

fn resources() -> Vec<Arc<dyn SharedResource>> {
    let all = RESOURCES.lock();
    all.iter().filter_map(Weak::upgrade).collect()
}

/// Returns the resources that have recently run short.
pub fn shortages() -> Vec<Shortage> {
    resources().iter().filter_map(|it| it.shortage()).collect()
}

/// Passes the users' weights and limits to every resource.
pub fn apply_shares(shares: &UserShares) {
    for resource in resources() {
        resource.apply_shares(shares);
    }
}
