//! The properties that `hadal client-config` writes for Hadoop's clients, and that
//! `hadal import check` recommends.

/// For any nameservice. Failover takes less than a second, so Hadoop's default backoff of up to
/// 15 s is far too long.
pub const BACKOFF: &[(&str, &str)] = &[
    ("dfs.client.failover.sleep.base.millis", "50"),
    ("dfs.client.failover.sleep.max.millis", "1000"),
];

/// Gets clients past a silent NameNode, in clusters that have a standby.
pub const FAILOVER: &[(&str, &str)] = &[
    // Hadoop has one RPC timeout for everything. A short one would also limit `close`, and break
    // callers that never retry, such as `dfsadmin -saveNamespace`. But failover proxies set the
    // first property to 0 in their own copy of the configuration. As a prefix, it therefore gives
    // them 2.8 s and 0.7 s, and all other callers 452.8 s and 45.7 s.
    ("ipc.client.connect.max.retries.on.timeouts", "45"),
    // `ObserverReadProxyProvider` can wait three times for the same NameNode.
    (
        "ipc.client.rpc-timeout.ms",
        "${ipc.client.connect.max.retries.on.timeouts}2800",
    ),
    // A NameNode that is alive answers every second ping by asking for a retry of the slow call,
    // provided that the pings are less than 0.95 s apart.
    (
        "ipc.ping.interval",
        "${ipc.client.connect.max.retries.on.timeouts}700",
    ),
    // About eight minutes for a slow call, which is within the ten minutes of the retry cache.
    ("dfs.client.retry.max.attempts", "200"),
    ("ipc.client.connect.timeout", "2500"),
    // With the short backoff, Hadoop's 15 attempts would last only ten seconds.
    ("dfs.client.failover.max.attempts", "60"),
    ("dfs.webhdfs.socket.connect-timeout", "4s"),
    // A node that is alive sends interim responses during a slow request.
    ("dfs.webhdfs.socket.read-timeout", "7s"),
    ("dfs.http.client.failover.sleep.base.millis", "50"),
    ("dfs.http.client.failover.sleep.max.millis", "1000"),
    // WebHDFS does not guard against the overflow of its backoff, which happens after 57 attempts.
    ("dfs.http.client.retry.max.attempts", "50"),
];
