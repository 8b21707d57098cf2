//! Divides the open file limit, so that clients cannot take the descriptors that the journal, the
//! images and the replicas need.

use hadal_config::config::Config;
use hadal_quic::Limit;
use hadal_types::Role;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::sync::OnceLock;

/// The least that a node keeps for its own files, sockets and rings.
const RESERVED_MIN: usize = 256;
/// A block stream has a data file and a checksum file open.
const FILES_PER_STREAM: usize = 2;

/// The descriptors that a process's clients may use.
pub struct DescriptorBudget {
    /// For the web UI, metrics and health checks.
    pub(crate) http_control: usize,
    /// For Hadoop RPC, data transfers, short-circuit reads and WebHDFS together.
    pub clients: Limit,
    /// The number of block streams whose files fit in the rest.
    pub streams: u32,
}

impl DescriptorBudget {
    /// Returns the budget of this process, which runs one node.
    pub fn of(config: &Config, role: Role) -> &'static Self {
        static BUDGET: OnceLock<DescriptorBudget> = OnceLock::new();
        BUDGET.get_or_init(|| {
            raise_open_file_limit();
            let (limit, _) = getrlimit(Resource::RLIMIT_NOFILE).expect("the resource exists");
            let budget = Self::divide(usize::try_from(limit).unwrap_or(usize::MAX), config, role);
            tracing::info!(
                "the open file limit is {limit}, of which client connections can use {}",
                budget.clients.max()
            );
            budget
        })
    }

    fn divide(limit: usize, config: &Config, role: Role) -> Self {
        let streams = match role {
            Role::Datanode => config.datanode.streams_max as usize,
            _ => 0,
        };
        let reserved = (limit / 16).max(RESERVED_MIN) + FILES_PER_STREAM * streams;
        let reserved = reserved.min(limit / 4 * 3);
        let http_control = (limit / 16)
            .min(config.hadoop.http_connections_max as usize)
            .max(1);
        Self {
            http_control,
            streams: streams.min((reserved - reserved.min(RESERVED_MIN) / 2) / FILES_PER_STREAM)
                as u32,
            clients: Limit::descriptors(limit - reserved - http_control).published(),
        }
    }

    /// Lowers a limit on connections to what the descriptors allow. 0 means no other limit.
    pub fn fit(&self, setting: u32) -> usize {
        match setting {
            0 => self.clients.max(),
            _ => self.clients.max().min(setting as usize),
        }
    }
}

/// Raises the open file limit to the hard limit. Every client connection uses a descriptor, and a
/// shell's default limit is far too low.
pub(crate) fn raise_open_file_limit() {
    let raised = getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
    if let Err(error) = raised {
        tracing::warn!("cannot raise the open file limit: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_leave_descriptors_for_the_node() {
        for (role, limit, clients, kept) in [
            (Role::Namenode, 1024, 704, 256),
            (Role::Namenode, 20_000, 17_500, 1250),
            (Role::Datanode, 1024, 192, 768),
            (Role::Datanode, 65_536, 49_152, 12_288),
        ] {
            let budget = DescriptorBudget::divide(limit, &Config::default(), role);
            assert_eq!(
                [0, 100, u32::MAX].map(|it| budget.fit(it)),
                [clients, 100, clients]
            );
            assert_eq!(limit - clients - budget.http_control, kept);
        }
    }
}
