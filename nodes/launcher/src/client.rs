//! Builds the client library's options from the configuration.

use anyhow::{Context, Result, bail};
use hadal_client_core::{ClientOptions, ReadFrom, ReplacePolicy};
use hadal_config::config::{self, ReplaceDatanode};
use hadal_config::{Config, Period};
use hadal_quic::host;

/// Builds the options for a cluster client. Nodes also act as clients when they serve WebHDFS.
///
/// # Errors
/// Fails if a value is invalid or no NameNode is configured.
pub fn client_options(config: &Config) -> Result<ClientOptions> {
    let Some(first) = config.cluster.namenodes.first() else {
        bail!("no NameNode is configured: cluster.namenodes is empty");
    };
    let namenodes = config
        .cluster
        .namenodes
        .iter()
        .map(|member| (member.id.clone(), member.address.clone()));
    let client = &config.client;
    let mut options = ClientOptions::new(namenodes);
    options.failover.window_ms = client.retry_window.0;
    options.read_from = match client.read_from {
        config::ReadFrom::Active => ReadFrom::Active,
        config::ReadFrom::Observer => ReadFrom::Observer,
        config::ReadFrom::Standby => ReadFrom::Standby,
    };
    options.auto_msync_ms = match client.auto_msync_period {
        Period::Never => None,
        Period::Every(period) => Some(period.0),
    };
    options.packet_bytes = u32::try_from(client.packet_size.0)
        .ok()
        .filter(|bytes| (1..=1 << 20).contains(bytes))
        .context("client.packet_size must be between 1 byte and 1 MiB")?;
    options.write_window_bytes =
        usize::try_from(client.write_window.0).context("client.write_window is out of range")?;
    options.stream_timeout_ms = client.stream_timeout.0;
    options.hedged_read_threshold_ms = Some(client.hedged_read_threshold.0).filter(|ms| *ms > 0);
    options.datanode_restart_timeout_ms = client.datanode_restart_timeout.0;
    options.close_timeout_ms = client.close_timeout.0;
    options.sync_on_close = client.sync_on_close;
    options.replacement.policy = match client.replace_datanode_policy {
        ReplaceDatanode::Never => ReplacePolicy::Never,
        ReplaceDatanode::Default => ReplacePolicy::Default,
        ReplaceDatanode::Always => ReplacePolicy::Always,
    };
    options.replacement.best_effort = client.replace_datanode_best_effort;
    options.local_reads = client.local_reads;
    options.connection_timeout_ms = u32::try_from(config.cluster.connection_timeout.0)
        .unwrap_or(u32::MAX)
        .max(300);
    options.mtu = (config.cluster.mtu > 0).then_some(config.cluster.mtu);
    // DataNodes on this host register this same source address.
    options.host = first.address.socket_addr().and_then(host::source_ip);
    Ok(options)
}
