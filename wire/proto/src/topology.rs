//! What rack names say about failure domains.
//!
//! In `/ZONE/RACK`, the first component names an availability zone, which has nothing to do with an
//! encryption zone. A rack with a single component, such as `/default-rack`, could be in any zone,
//! so it never counts as a zone of its own.

use alloc::sync::Arc;
use core::fmt;
use core::net::IpAddr;

/// Returns the availability zone of a rack: `/east` for `/east/r1` and for `/east/row2/r1`.
#[must_use]
pub fn availability_zone(rack: &str) -> Option<&str> {
    let rack = rack.trim_end_matches('/');
    let (_, rest) = rack.trim_start_matches('/').split_once('/')?;
    Some(&rack[..rack.len() - rest.len() - 1])
}

/// How far apart two racks are, nearest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Distance {
    /// Traffic stays within one rack.
    SameRack,
    /// Traffic stays within one availability zone.
    SameZone,
    /// The availability zones differ or are unknown.
    Remote,
}

impl Distance {
    /// Compares two rack names.
    #[must_use]
    pub fn between(rack: &str, other: &str) -> Self {
        if rack == other {
            Self::SameRack
        } else if availability_zone(rack).is_some_and(|it| Some(it) == availability_zone(other)) {
            Self::SameZone
        } else {
            Self::Remote
        }
    }
}

type Lookup = dyn Fn(IpAddr) -> Option<Arc<str>> + Send + Sync;

/// Finds the racks of hosts that have no DataNode. The default knows none.
#[derive(Clone, Default)]
pub struct ClientRacks(Option<Arc<Lookup>>);

impl ClientRacks {
    /// `lookup` runs while a call is being served, so it must return `None` rather than wait.
    pub fn new(lookup: impl Fn(IpAddr) -> Option<Arc<str>> + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(lookup)))
    }

    /// Returns a host's rack, if it is known by now.
    #[must_use]
    pub fn rack_of(&self, host: IpAddr) -> Option<Arc<str>> {
        self.0.as_ref()?(host.to_canonical())
    }
}

impl PartialEq for ClientRacks {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Some(a), Some(b)) => Arc::ptr_eq(a, b),
            (a, b) => a.is_none() && b.is_none(),
        }
    }
}

impl fmt::Debug for ClientRacks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientRacks").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_of_several_components_is_the_zone() {
        for rack in ["/a/1", "/a/1/", "/a/row/1"] {
            assert_eq!(availability_zone(rack), Some("/a"), "{rack}");
        }
        for rack in ["", "/", "/default-rack", "/a/", "//a"] {
            assert_eq!(availability_zone(rack), None, "{rack}");
        }
        assert_eq!(Distance::between("/a/1", "/a/2"), Distance::SameZone);
        assert_eq!(Distance::between("/1", "/2"), Distance::Remote);
    }
}
