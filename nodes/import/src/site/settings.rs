//! Limits, timers and other properties that correspond to a single setting.

use super::properties::{HOUR_MS, MINUTE_MS, SECOND_MS};
use super::{Output, Properties, Result};
use hadal_config::{Duration, Size, Umask};
use toml::Value;

#[derive(Clone, Copy)]
enum Kind {
    Text,
    List,
    Flag,
    Number,
    /// A number that is capped at Hadal's maximum.
    UpTo(u32),
    Fraction,
    Bytes,
    BytesUpTo(u32),
    /// A duration, with the unit of a bare number in milliseconds.
    Time(u64),
    Umask,
}

#[rustfmt::skip]
const SETTINGS: &[(&str, &str, Kind)] = &[
    ("dfs.permissions.superusergroup", "cluster.supergroup", Kind::Text),
    ("dfs.permissions.enabled", "namenode.permissions_enabled", Kind::Flag),
    ("fs.permissions.umask-mode", "client.umask", Kind::Umask),
    ("fs.protected.directories", "namenode.protected_directories", Kind::List),
    ("dfs.protected.subdirectories.enable", "namenode.protect_subdirectories", Kind::Flag),
    ("dfs.ls.limit", "namenode.listing_limit", Kind::Number),
    ("dfs.namenode.posix.acl.inheritance.enabled", "namenode.posix_acl_inheritance", Kind::Flag),
    ("dfs.namenode.fs-limits.max-xattrs-per-inode", "namenode.max_xattrs_per_inode", Kind::UpTo(128)),
    ("dfs.namenode.fs-limits.max-xattr-size", "namenode.max_xattr_size", Kind::BytesUpTo(32_768)),
    ("dfs.namenode.fs-limits.min-block-size", "namenode.min_block_size", Kind::Bytes),
    ("dfs.namenode.accesstime.precision", "namenode.access_time_precision", Kind::Time(1)),
    ("fs.trash.interval", "namenode.trash_interval", Kind::Time(MINUTE_MS)),
    ("fs.trash.checkpoint.interval", "namenode.trash_checkpoint_interval", Kind::Time(MINUTE_MS)),
    ("dfs.replication", "namenode.replication", Kind::Number),
    ("dfs.namenode.replication.min", "namenode.min_replication", Kind::Number),
    ("dfs.replication.max", "namenode.max_replication", Kind::Number),
    ("dfs.namenode.maintenance.replication.min", "namenode.maintenance_min_replication", Kind::Number),
    ("dfs.blocksize", "namenode.block_size", Kind::Bytes),
    ("dfs.namenode.lease-hard-limit-sec", "namenode.lease_hard_limit", Kind::Time(SECOND_MS)),
    ("dfs.namenode.stale.datanode.interval", "namenode.stale_interval", Kind::Time(1)),
    ("dfs.namenode.safemode.threshold-pct", "namenode.safe_mode_threshold", Kind::Fraction),
    ("dfs.namenode.safemode.min.datanodes", "namenode.safe_mode_min_datanodes", Kind::Number),
    ("dfs.namenode.safemode.extension", "namenode.safe_mode_extension", Kind::Time(1)),
    ("dfs.namenode.num.checkpoints.retained", "namenode.images_retained", Kind::Number),
    ("dfs.namenode.num.extra.edits.retained", "namenode.extra_edits_retained", Kind::Number),
    ("dfs.namenode.checkpoint.txns", "namenode.checkpoint_txns", Kind::Number),
    ("dfs.namenode.checkpoint.period", "namenode.checkpoint_period", Kind::Time(SECOND_MS)),
    ("dfs.namenode.checkpoint.check.period", "namenode.checkpoint_check_period", Kind::Time(SECOND_MS)),
    ("dfs.image.transfer.bandwidthPerSec", "namenode.image_transfer_rate", Kind::Bytes),
    ("dfs.ha.nn.not-become-active-in-safemode", "ha.not_become_active_in_safe_mode", Kind::Flag),
    ("dfs.heartbeat.interval", "datanode.heartbeat_interval", Kind::Time(SECOND_MS)),
    ("dfs.blockreport.intervalMsec", "datanode.report_interval", Kind::Time(1)),
    ("dfs.datanode.failed.volumes.tolerated", "datanode.failed_volumes_tolerated", Kind::Number),
    ("dfs.datanode.max.transfer.threads", "datanode.streams_max", Kind::Number),
    ("dfs.datanode.du.reserved", "datanode.reserved", Kind::Bytes),
    ("dfs.datanode.balance.bandwidthPerSec", "datanode.balance_bandwidth", Kind::Bytes),
    ("dfs.datanode.balance.max.concurrent.moves", "datanode.balance_moves_max", Kind::Number),
    ("dfs.block.scanner.volume.bytes.per.second", "datanode.scan_rate", Kind::Bytes),
    ("dfs.datanode.directoryscan.interval", "datanode.directory_scan_interval", Kind::Time(SECOND_MS)),
    ("dfs.domain.socket.path", "hadoop.domain_socket", Kind::Text),
    ("dfs.balancer.getBlocks.min-block-size", "balancer.min_block_size", Kind::Bytes),
    ("dfs.balancer.max-size-to-move", "balancer.max_size_to_move", Kind::Bytes),
    ("dfs.namenode.delegation.token.renew-interval", "security.token_renew_interval", Kind::Time(1)),
    ("dfs.namenode.delegation.token.max-lifetime", "security.token_max_lifetime", Kind::Time(1)),
    ("dfs.namenode.delegation.key.update-interval", "security.token_key_interval", Kind::Time(1)),
];

/// Prefixes of properties that only clients read, or that configure something Hadal does not need.
const IRRELEVANT: &[&str] = &[
    "dfs.client.",
    "dfs.ha.fencing.",
    "dfs.ha.zkfc.",
    "dfs.journalnode.kerberos.",
    "dfs.journalnode.keytab.",
    "ha.zookeeper.",
    "io.",
    "ipc.client.",
    "user.name",
];

pub(super) fn translate(site: &Properties, output: &mut Output) -> Result<()> {
    // The trash is off by default in HDFS, and clients obey the NameNode if it is on there.
    output.set("namenode.trash_interval", Duration(0));
    for &(key, setting, kind) in SETTINGS {
        match convert(site, key, kind, output) {
            Ok(Some(value)) => output.set(setting, value),
            Ok(None) => {}
            Err(error) => output.warn(key, format!("{error}. Set {setting} by hand")),
        }
    }
    // HDFS uses 0 for no minimum, but a block must hold at least one byte.
    if output
        .settings
        .get("namenode.min_block_size")
        .and_then(Value::as_str)
        == Some("0")
    {
        output.set("namenode.min_block_size", Size(1));
    }
    let heartbeat = site.duration("dfs.heartbeat.interval", SECOND_MS)?;
    let recheck = site.duration("dfs.namenode.heartbeat.recheck-interval", 1)?;
    if heartbeat.or(recheck).is_some() {
        let rechecks = recheck.unwrap_or(5 * MINUTE_MS).saturating_mul(2);
        let heartbeats = heartbeat.unwrap_or(3 * SECOND_MS).saturating_mul(10);
        output.set(
            "namenode.dead_interval",
            Duration(rechecks.saturating_add(heartbeats)),
        );
    }
    match site.parse("dfs.datanode.scan.period.hours", "a number", |text| {
        text.parse::<i32>().ok()
    })? {
        Some(..0) => output.set("datanode.scan_rate", Size(0)),
        Some(hours @ 1..) => output.set("datanode.scan_period", Duration(hours as u64 * HOUR_MS)),
        Some(0) | None => {}
    }
    if site.raw("dfs.client.use.datanode.hostname") == Some("true") {
        output.warn("dfs.client.use.datanode.hostname", "clients will reach DataNodes by IP address. Behind a NAT, set datanode.address to each host's external name");
    }
    Ok(())
}

fn convert(site: &Properties, key: &str, kind: Kind, output: &mut Output) -> Result<Option<Value>> {
    let number = || {
        site.parse(key, "a number of 0 or more", |text| {
            text.parse::<u32>().ok()
        })
    };
    let mut capped = |number: u32, max: u32| {
        if number > max {
            output.warn(
                key,
                format!("lowered from {number} to {max}, Hadal's maximum"),
            );
        }
        number.min(max)
    };
    Ok(match kind {
        Kind::Text => site.get(key)?.map(Value::from),
        Kind::List => Some(site.list(key)?)
            .filter(|items| !items.is_empty())
            .map(Value::from),
        Kind::Flag => site.flag(key)?.map(Value::from),
        Kind::Number => number()?.map(Value::from),
        Kind::UpTo(max) => number()?.map(|it| capped(it, max).into()),
        Kind::BytesUpTo(max) => number()?.map(|it| Size(capped(it, max).into()).to_string().into()),
        // Java allows a type suffix, as in `0.999f`.
        Kind::Fraction => site.parse(key, "a fraction", |text| {
            text.trim_end_matches(['f', 'd'])
                .parse()
                .ok()
                .map(Value::Float)
        })?,
        Kind::Bytes => site.parse(key, "a size", |text| {
            Value::try_from(text.parse::<Size>().ok()?).ok()
        })?,
        Kind::Time(unit_ms) => site
            .duration(key, unit_ms)?
            .map(|ms| Duration(ms).to_string().into()),
        Kind::Umask => site.parse(key, "an octal number", |text| {
            Value::try_from(text.parse::<Umask>().ok()?).ok()
        })?,
    })
}

/// Lists the properties that nothing has looked up. Values are omitted, as they can be passwords.
pub(super) fn report_untranslated(site: &Properties, output: &mut Output) {
    let keys: Vec<&str> = site
        .unused_keys()
        .filter(|key| !IRRELEVANT.iter().any(|prefix| key.starts_with(prefix)))
        .collect();
    if !keys.is_empty() {
        output.warn(
            "not translated",
            format!(
                "these properties will have no effect on Hadal's nodes: {}",
                keys.join(", ")
            ),
        );
    }
}
