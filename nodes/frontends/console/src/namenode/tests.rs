//! Tests the routes against fixed data instead of a cluster.

mod exposition;

use super::*;
use crate::history::{Change, ThreadActivity};
use crate::snapshot::{LocalState, PollResult, Report, Snapshot, Unavailable};
use axum::body::{Body, to_bytes};
use hadal_client_core::{Fault, FaultClass, ProxiedUser};
use hadal_hadoop::access::{Access, Origin};
use hadal_health::checks::Context;
use hadal_health::{Assessment, survey};
use hadal_http::{Credential, Hosts, Peer};
use hadal_proto::admin::{
    CALL_TIME_BUCKETS, CallTimes, DatanodeState, DatanodeStatus, Diagnosis, JournalLag,
    JournalStats, NamenodeStats, NodeStatus, Problem,
};
use hadal_proto::client::{FsStats, OpenFile};
use hadal_proto::datanode::{HttpAddress, StorageReport};
use hadal_proto::erasure::GroupStats;
use hadal_proto::sharing::{Holder, NodeShortage, Resource, Shortage, TopReport, Usage, UsageRow};
use hadal_proto::usage::{CallCount, Load, LoadBreakdown, LoadWindow};
use hadal_trace::{LogMode, init_logging, recent_log};
use hadal_types::{ClientId, DatanodeUuid, Epoch, HaState, NamespaceInfo, Role, TxId};
use std::collections::BTreeMap;
use tower_service::Service;

pub(crate) fn datanode(name: &str, state: &str) -> DatanodeStatus {
    DatanodeStatus {
        uuid: DatanodeUuid(7),
        name: name.into(),
        address: ([10, 0, 0, 7], 9866).into(),
        http_address: HttpAddress(Some(([10, 0, 0, 7], 9864).into())),
        host_name: String::new(),
        rack: "/r1".into(),
        state: DatanodeState::from_name(state).unwrap(),
        last_contact_ms: 1_500,
        streams: 2,
        failed_volumes: 0,
        storages: vec![StorageReport {
            capacity: 1_000,
            used: 200,
            remaining: 700,
            blocks: 3,
            ..StorageReport::default()
        }],
        software: "0.1.0".into(),
        held_up: Vec::new(),
        shards: 1,
        slow: Vec::new(),
        health: None,
        last_report_ms: None,
        impairments: Vec::new(),
        replicas: 0,
    }
}

fn member(name: &str, port: u16) -> Member {
    Member {
        name: name.into(),
        address: ([127, 0, 0, 1], port).into(),
        http: Some(([127, 0, 0, 1], port + 70).into()),
        https: false,
    }
}

fn stats() -> NamenodeStats {
    let mut buckets = vec![0; CALL_TIME_BUCKETS];
    buckets[0] = 3;
    buckets[5] = 1;
    NamenodeStats {
        call_queue: Some(Default::default()),
        memory: Some(Default::default()),
        ranger_policy_version: Some(12),
        state: HaState::Active,
        epoch: Epoch(4),
        under_replicated: 5,
        groups: GroupStats {
            low_redundancy: 2,
            ..GroupStats::default()
        },
        missing: 1,
        inodes: 12,
        last_written: TxId(90),
        last_applied: TxId(90),
        committed: TxId(90),
        lease_left_ms: Some(450),
        journal_lag: vec![JournalLag {
            name: "jn1".into(),
            behind: Some(2),
        }],
        calls: vec![CallTimes {
            name: "GetFileInfo".into(),
            total_us: 300,
            buckets,
        }],
        activity: Some(Default::default()),
        inventory: Some(hadal_proto::activity::Inventory {
            knows_redundancy: true,
            ..Default::default()
        }),
        ..NamenodeStats::default()
    }
}

pub(crate) fn snapshot(state: HaState) -> Snapshot {
    let local = LocalState {
        status: NodeStatus {
            name: "nn1".into(),
            state,
            safe_mode: false,
            info: NamespaceInfo::default(),
            software: "0.1.0".into(),
            wall_ms: 0,
        },
        stats: stats(),
        safe_mode: String::new(),
        diagnosis: Diagnosis::default(),
    };
    let report = Report {
        stats: FsStats {
            capacity: 1_000,
            used: 200,
            remaining: 700,
            blocks: 3,
            ..FsStats::default()
        },
        nodes: vec![datanode("dn1", "live"), datanode("dn2", "dead")],
        ..Report::default()
    };
    Snapshot {
        member: member("nn1", 8020),
        local: Ok(local),
        profile: crate::Profile::default(),
        report: Arc::new(report),
        active: "nn1".into(),
        peers: vec![PollResult {
            member: member("nn2", 8021),
            reply: Err("timed out".into()),
        }],
        journalnodes: vec![PollResult {
            member: member("jn1", 8485),
            reply: Ok(JournalStats {
                is_nearly_full: false,
                has_writer: true,
                promised: Epoch(4),
                writer: Epoch(4),
                committed: TxId(88),
                learner: false,
                segments: Vec::new(),
            }),
        }],
        changes: vec![Change {
            at_ms: 5,
            active: "nn1".into(),
            before: "nn2".into(),
            gap_ms: Some(700),
            phases: None,
        }],
        survey: None,
        health: None,
    }
}

/// Adds the verdict, for a cluster whose dn3 has been down since before the NameNode started.
fn judged(mut snapshot: Snapshot) -> Snapshot {
    let local = snapshot.local.clone().unwrap();
    let node = |role, member: &Member, reply| survey::Node {
        role,
        id: member.name.clone(),
        address: member.address.clone(),
        reply,
    };
    let reply = |stats, diagnosis| {
        Ok(survey::Reply {
            status: local.status.clone(),
            diagnosis,
            stats,
            ahead_ms: 0,
            certificate_days: None,
        })
    };
    let usage = Usage {
        busy_ns: 30_000_000_000,
        ..Usage::default()
    };
    let users = vec![UsageRow {
        user: "etl".into(),
        name: String::new(),
        usage,
    }];
    let report = survey::Report {
        datanodes: snapshot.report.nodes.clone(),
        absent: vec!["dn3".into()],
        load: Some(TopReport {
            total: usage,
            users,
            ..TopReport::default()
        }),
        ..Default::default()
    };
    let own = reply(Some(local.stats.clone().into()), local.diagnosis.clone());
    let down = Err(survey::Failure::Unreachable("timed out".into()));
    let nameservices = vec![survey::Nameservice {
        name: String::new(),
        namenodes: vec![
            node(Role::Namenode, &snapshot.member, own),
            node(Role::Namenode, &snapshot.peers[0].member, down),
        ],
        journalnodes: vec![node(
            Role::Journalnode,
            &snapshot.journalnodes[0].member,
            reply(None, Diagnosis::default()),
        )],
        report: Some(Ok(report.into())),
    }];
    let survey = survey::Survey { nameservices };
    snapshot.health = Some(Assessment::new(&survey, &Context::of(&Default::default())));
    snapshot.survey = Some(survey);
    snapshot
}

fn absent(reason: Unavailable) -> Snapshot {
    Snapshot {
        local: Err(reason),
        ..snapshot(HaState::Active)
    }
}

struct FakeSource(Snapshot);

impl Source for FakeSource {
    async fn snapshot(&self) -> Snapshot {
        self.0.clone()
    }

    fn transport(&self) -> metrics::TransportMetrics {
        transport()
    }

    async fn state(&self) -> Result<HaState, ClientError> {
        Ok(self.0.state())
    }

    async fn top(&self) -> Result<TopReport, String> {
        Ok(TopReport::default())
    }

    async fn top_users(&self) -> Result<Vec<LoadWindow>, String> {
        let total = Load {
            calls: 3,
            busy_ns: 1,
        };
        let breakdown = |name: &str, part: &str| LoadBreakdown {
            name: name.into(),
            total,
            top: vec![CallCount {
                name: part.into(),
                calls: 3,
            }],
        };
        Ok(vec![LoadWindow {
            length_ms: 60_000,
            total,
            users: vec![breakdown("ann", "open")],
            operations: vec![breakdown("open", "ann")],
        }])
    }

    fn samples(&self, _period: Period, _after_ms: u64) -> Vec<Sample> {
        Vec::new()
    }

    fn work(&self) -> ThreadActivity {
        ThreadActivity {
            loads: vec![
                ("first shard".into(), 0.5),
                ("nn1 net1".into(), 0.25),
                ("nn1 lease".into(), 0.0),
            ],
            requests: vec![(0, 3.0), (1, 40.0)],
        }
    }

    async fn send_query(
        &self,
        user: ProxiedUser,
        _request: client::Request,
    ) -> Result<client::Response, ClientError> {
        if !user.may_be_superuser || user.name != "hdfs" {
            return Err(Fault::new(FaultClass::AccessDenied, "superuser only").into());
        }
        let file = OpenFile {
            inode: InodeId(5),
            path: "/a<script>".into(),
            holder: ClientId::default(),
        };
        Ok(client::Response::OpenFiles {
            files: vec![file],
            next: None,
        })
    }
}

async fn get_from(snapshot: Snapshot, access: Access, path: &str) -> (u16, String) {
    let request = Request::get(path).body(Body::empty()).unwrap();
    send(snapshot, access, request).await
}

fn server(snapshot: Snapshot, access: Access) -> Router {
    let access_control = AccessControl::new(access, Hosts::default(), &[]);
    routes(Console {
        source: FakeSource(snapshot),
        access_control,
        configuration: Vec::new(),
        has_webhdfs: true,
        memory_limit: 1 << 30,
        host_names: ReverseDns::default(),
        is_superuser: None,
    })
}

fn local_peer(is_privileged: bool) -> Peer {
    Peer(Origin {
        is_privileged,
        ..Origin::from_addresses([127, 0, 0, 1].into(), [127, 0, 0, 1].into())
    })
}

async fn send(snapshot: Snapshot, access: Access, mut request: Request) -> (u16, String) {
    let mut routes = server(snapshot, access);
    request.extensions_mut().insert(local_peer(true));
    let response = routes.call(request).await.unwrap();
    let policy = response.headers().get("content-security-policy");
    assert!(policy.is_some() || response.status() == StatusCode::FORBIDDEN);
    let status = response.status().as_u16();
    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    (status, String::from_utf8(body.to_vec()).unwrap())
}

async fn fetch(snapshot: Snapshot, path: &str) -> (u16, String) {
    get_from(snapshot, Access::default(), path).await
}

async fn fetch_active(path: &str) -> (u16, String) {
    fetch(judged(snapshot(HaState::Active)), path).await
}

async fn fetch_json(path: &str) -> Value {
    serde_json::from_str(&fetch_active(path).await.1).unwrap()
}

#[tokio::test]
async fn logged_in_users_need_superuser_privileges_for_the_log_and_settings() {
    let mut routes = routes(Console {
        source: FakeSource(snapshot(HaState::Active)),
        access_control: AccessControl::new(Access::default(), Hosts::default(), &[]),
        configuration: Vec::new(),
        has_webhdfs: true,
        memory_limit: 1 << 30,
        host_names: ReverseDns::default(),
        is_superuser: Some(Arc::new(|user: &str| Ok(user == "hdfs"))),
    });
    for path in ["log", "settings", "open-files"] {
        for (name, status) in [(None, 403), (Some("ann"), 403), (Some("hdfs"), 200)] {
            let mut request = Request::get(format!("/api/{path}?user.name=hdfs"));
            if let Some(name) = name {
                let user = ProxiedUser {
                    name: name.into(),
                    may_be_superuser: true,
                    client: None,
                };
                let credential = Credential::Ticket {
                    principal: format!("{name}@EXAMPLE.COM"),
                };
                request = request.extension(Authenticated { user, credential });
            }
            let response = routes.call(request.body(Body::empty()).unwrap()).await;
            assert_eq!(response.unwrap().status().as_u16(), status, "{path}");
        }
    }
}

#[tokio::test]
async fn web_ui_and_its_assets_are_served() {
    let (status, page) = fetch_active("/").await;
    assert_eq!(status, 200);
    let links = page.split('"').filter(|part| part.starts_with("/assets/"));
    let mut count = 0;
    for link in links {
        assert_eq!(fetch_active(link).await.0, 200, "{link}");
        count += 1;
    }
    assert!(count >= 3);
    assert_eq!(fetch_active("/assets/none").await.0, 404);
}

#[tokio::test]
async fn is_active_succeeds_only_on_the_active_namenode() {
    assert_eq!(fetch_active("/isActive").await.0, 200);
    assert_eq!(fetch(snapshot(HaState::Standby), "/isActive").await.0, 405);
}

#[tokio::test]
async fn healthz_passes_while_starting_and_fails_when_unresponsive() {
    let health = async |snapshot| fetch(snapshot, "/healthz").await.0;
    assert_eq!(health(snapshot(HaState::Standby)).await, 200);
    assert_eq!(
        health(absent(Unavailable::Starting("loading".into()))).await,
        200
    );
    assert_eq!(
        health(absent(Unavailable::Unresponsive("timeout".into()))).await,
        503
    );
}

#[tokio::test]
async fn health_checks_and_metrics_name_the_cause() {
    let diagnosed = |diagnosis| {
        let mut snapshot = snapshot(HaState::Standby);
        snapshot.local.as_mut().unwrap().diagnosis = diagnosis;
        snapshot
    };
    let waiting = diagnosed(Diagnosis {
        problems: Vec::new(),
        not_ready: "it is in safe mode".into(),
        ..Diagnosis::default()
    });
    assert_eq!(fetch(waiting.clone(), "/healthz").await.0, 200);
    let (status, text) = fetch(waiting, "/readyz").await;
    assert_eq!((status, text.trim()), (503, "it is in safe mode"));

    let sick = diagnosed(Diagnosis {
        problems: vec![Problem::new("audit_log", "the audit log is stuck")],
        not_ready: "the audit log is stuck".into(),
        ..Diagnosis::default()
    });
    let (status, text) = fetch(sick.clone(), "/healthz").await;
    assert_eq!((status, text.trim()), (503, "the audit log is stuck"));
    let (_, metrics) = fetch(sick, "/metrics").await;
    for line in [
        "hadal_namenode_problem{cause=\"audit_log\"} 1.0",
        "hadal_namenode_healthy 0",
        "hadal_namenode_ready 0",
    ] {
        assert!(metrics.contains(line), "{line} is missing from {metrics}");
    }
}

/// Hadoop's Router discards a bean that lacks one of these.
#[tokio::test]
async fn beans_have_the_attributes_that_a_router_requires() {
    let reply = fetch_json("/jmx?qry=Hadoop:service=NameNode,name=FSNamesystem*").await;
    let required = [
        "CapacityRemaining CapacityTotal FilesTotal BlocksTotal MissingBlocks PendingSPSPaths \
         PendingReplicationBlocks UnderReplicatedBlocks PendingDeletionBlocks",
        "NumLiveDataNodes NumDeadDataNodes NumStaleDataNodes NumDecommissioningDataNodes \
         NumDecomLiveDataNodes NumDecomDeadDataNodes",
    ];
    for (index, names) in required.into_iter().enumerate() {
        for name in names.split(' ') {
            assert!(reply["beans"][index][name].is_u64(), "{name}");
        }
    }
}

#[tokio::test]
async fn beans_use_hadoop_names() {
    let query = "/jmx?qry=Hadoop:service=NameNode,name=FSNamesystemState";
    let reply = fetch_json(query).await;
    let beans = reply["beans"].as_array().unwrap();
    assert_eq!(beans.len(), 1);
    assert_eq!(beans[0]["NumLiveDataNodes"], 1);
    assert_eq!(beans[0]["NumDeadDataNodes"], 1);
    assert_eq!(beans[0]["FSState"], "Operational");
    let one = "/jmx?get=Hadoop:service=NameNode,name=NameNodeStatus::State";
    let reply = fetch_json(one).await;
    assert_eq!(reply["beans"][0]["State"], "active");
    let (status, _) = fetch_active("/jmx?get=none").await;
    assert_eq!(status, 400);
}

#[tokio::test]
async fn blocks_that_have_not_been_counted_are_not_shown_as_healthy() {
    let mut standby = snapshot(HaState::Standby);
    standby.local.as_mut().unwrap().stats.inventory = Some(Default::default());
    for (path, figure) in [
        ("/jmx", "Missing"),
        ("/jmx", "LowRedundancy"),
        ("/metrics", "\nhadal_namenode_missing_"),
        ("/api/overview", "\"missing\":1"),
    ] {
        assert!(fetch_active(path).await.1.contains(figure), "{figure}");
        assert!(
            !fetch(standby.clone(), path).await.1.contains(figure),
            "{figure}"
        );
    }
}

#[tokio::test]
async fn beans_count_groups_and_replicated_blocks_separately() {
    let query = "/jmx?qry=Hadoop:service=NameNode,name=FSNamesystem";
    let reply = fetch_json(query).await;
    assert_eq!(reply["beans"][0]["LowRedundancyECBlockGroups"], 2);
    assert_eq!(reply["beans"][0]["LowRedundancyReplicatedBlocks"], 3);
}

#[tokio::test]
async fn top_users_use_the_nntop_format_and_are_hidden_from_anonymous_probes() {
    let path = "/jmx?get=Hadoop:service=NameNode,name=FSNamesystemState::TopUserOpCounts";
    let reply = fetch_json(path).await;
    let counts: Value = reply["beans"][0]["TopUserOpCounts"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap();
    let users = serde_json::json!([{"user": "ann", "count": 3}]);
    let ops = ["open", "*"]
        .map(|op| serde_json::json!({"opType": op, "topUsers": users, "totalCount": 3}));
    assert_eq!(
        counts["windows"],
        serde_json::json!([{"windowLenMs": 60_000, "ops": ops}])
    );
    let mut secure = snapshot(HaState::Active);
    secure.profile.kerberos = true;
    assert_eq!(fetch(secure, path).await.0, 404);
}

#[tokio::test]
async fn largest_holder_is_a_label_but_is_hidden_from_anonymous_probes() {
    for (kerberos, holder) in [(false, "etl"), (true, "")] {
        let mut snapshot = snapshot(HaState::Active);
        snapshot.profile.kerberos = kerberos;
        snapshot.local.as_mut().unwrap().stats.shortages = vec![NodeShortage {
            node: "dn1".into(),
            shortage: Shortage {
                resource: Resource::Streams,
                used: 3,
                limit: 4,
                is_exhausted: true,
                holder: Some(Holder {
                    user: "etl".into(),
                    amount: 3,
                }),
            },
            other_nodes: 1,
        }];
        let (_, text) = fetch(judged(snapshot), "/metrics").await;
        assert_eq!(text.contains("busy_ratio{user=\"etl\"} 0.5"), !kerberos);
        assert_eq!(text.contains("etl"), !kerberos);
        let expected = format!(r#"node="dn1",state="exhausted",holder="{holder}"}} 2"#);
        assert!(text.contains(&expected), "{text}");
    }
}

#[tokio::test]
async fn superuser_is_offered_only_to_clients_that_may_use_it() {
    let mut snapshot = snapshot(HaState::Active);
    snapshot.profile.superuser = Some("hdfs".into());
    let mut server = server(snapshot, Access::default());
    let remote = Origin::from_addresses([192, 0, 2, 7].into(), [127, 0, 0, 1].into());
    for (peer, is_offered) in [
        (local_peer(true), true),
        (local_peer(false), false),
        (Peer(remote), false),
    ] {
        let request = Request::get("/api/overview").extension(peer);
        let response = server.call(request.body(Body::empty()).unwrap()).await;
        let body = to_bytes(response.unwrap().into_body(), usize::MAX).await;
        let overview: Value = serde_json::from_slice(&body.unwrap()).unwrap();
        assert_eq!(overview["profile"]["superuser"] == "hdfs", is_offered);
    }
}

/// Guarantee: without Kerberos, other hosts see the superusers' pages only if the operator says so.
#[tokio::test]
async fn pages_for_superusers_are_closed_to_other_hosts() {
    let origin = Origin::from_addresses([192, 0, 2, 7].into(), [10, 0, 0, 1].into());
    for (remote_superuser, status) in [(false, 403), (true, 200)] {
        let access = Access {
            remote_superuser,
            ..Access::default()
        };
        let mut server = server(snapshot(HaState::Active), access);
        for path in ["/api/log", "/api/settings", "/api/top"] {
            let request = Request::get(format!("{path}?user.name=hdfs")).extension(Peer(origin));
            let response = server.call(request.body(Body::empty()).unwrap()).await;
            assert_eq!(response.unwrap().status().as_u16(), status, "{path}");
        }
    }
}

#[tokio::test]
async fn overview_and_metrics_give_the_same_verdict_and_remedies() {
    let (overview, (_, metrics)) = (
        fetch_json("/api/overview").await,
        fetch_active("/metrics").await,
    );
    assert_eq!(overview["health"]["healthy"], false);
    assert!(metrics.contains("\nhadal_namenode_cluster_healthy 0"));
    let findings = overview["health"]["findings"].as_array().unwrap();
    assert_eq!(
        findings[0]["detail"],
        "2 of 3 unavailable: dn2 is dead, dn3 is down"
    );
    assert_eq!(
        findings.len(),
        metrics.matches("\nhadal_namenode_finding{").count()
    );
    for it in findings {
        let [level, kind, check, remedy] = ["level", "kind", "check", "remedy"].map(|key| &it[key]);
        let series = format!("{{level={level},kind={kind},check={check},remedy={remedy}}} 1");
        assert!(
            metrics.contains(&series),
            "{series} is missing from {metrics}"
        );
    }
}

#[tokio::test]
async fn datanode_that_this_namenode_has_never_seen_is_down() {
    assert_eq!(fetch_json("/api/overview").await["datanodes"]["down"], 1);
    let list = fetch_json("/api/datanodes?state=down").await;
    let row = &list["rows"][0];
    assert_eq!((&list["all"], &list["count"]), (&3.into(), &1.into()));
    assert!(row["name"] == "dn3" && row["address"] == "" && row["contactMs"].is_null());
    assert!(
        fetch_active("/metrics")
            .await
            .1
            .contains("datanode_up{datanode=\"dn3\"} 0")
    );
}

/// Guarantee: only superusers see which files are open.
#[tokio::test]
async fn listing_open_files_requires_permission() {
    assert_eq!(fetch_active("/api/open-files").await.0, 403);
    let (status, text) = fetch_active("/api/open-files?user.name=hdfs").await;
    assert_eq!(status, 200);
    // The path is returned verbatim, since the web UI never interprets it as HTML.
    assert!(text.contains("/a<script>"), "{text}");
    assert!(text.contains("\"state\":\"writing\""), "{text}");
}

#[tokio::test]
async fn probes_from_other_networks_learn_only_the_status() {
    let mut starting = snapshot(HaState::Standby);
    starting.local = Err(Unavailable::Starting("reading /secret".into()));
    let access = Access {
        networks: vec!["10.0.0.0/8".parse().unwrap()],
        ..Access::default()
    };
    let mut routes = server(starting, access);
    for (path, status) in [("/healthz", 200), ("/readyz", 503), ("/metrics", 403)] {
        let request = Request::get(path).header("host", "pod.example:9870");
        let response = routes
            .call(request.body(Body::empty()).unwrap())
            .await
            .unwrap();
        assert_eq!(response.status().as_u16(), status, "{path}");
        let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        assert!(!String::from_utf8_lossy(&body).contains("secret"), "{path}");
    }
}

#[tokio::test]
async fn dns_rebinding_is_rejected() {
    for (host, status) in [
        ("example.org:9870", 403),
        ("localhost:9870", 200),
        ("127.0.0.1:9870", 200),
    ] {
        let request = Request::get("/api/overview").header("host", host);
        let request = request.header("accept-language", "en");
        let request = request.body(Body::empty()).unwrap();
        let reply = send(snapshot(HaState::Active), Access::default(), request).await;
        assert_eq!(reply.0, status, "{host}: {}", reply.1);
    }
}

#[tokio::test]
async fn threads_report_load_and_request_rate() {
    let reply = fetch_json("/api/threads").await;
    let expected = serde_json::json!([
        {"name": "first shard", "load": 0.5, "requests": 3.0},
        {"name": "net1", "load": 0.25, "requests": 40.0},
        {"name": "lease", "load": 0.0, "requests": null},
    ]);
    assert_eq!(reply, expected);
}

#[tokio::test]
async fn log_is_served_as_json() {
    let path = "/api/log?level=warn&search=none%20such";
    let (status, text) = fetch_active(path).await;
    assert_eq!((status, &*text), (200, "[]"));
    let (status, _) = fetch_active("/api/log?level=loud").await;
    assert_eq!(status, 400);
}

/// Guarantee: a client that is denied access sees nothing.
#[tokio::test]
async fn disallowed_clients_are_rejected_on_every_route() {
    let access = Access {
        networks: vec!["10.0.0.0/8".parse().unwrap()],
        ..Access::default()
    };
    for path in ["/", "/metrics", "/jmx", "/api/overview"] {
        let (status, _) = get_from(snapshot(HaState::Active), access.clone(), path).await;
        assert_eq!(status, 403, "{path}");
    }
}

/// Guarantee: a client that is rejected repeatedly appears in the log, but cannot flood it.
#[tokio::test]
async fn rejections_do_not_flood_the_log() {
    const ATTEMPTS: usize = 1_000;
    let _logging = init_logging(LogMode::Daemon, "test");
    // Another test may have hit the log statement before logging was set up for all threads, in
    // which case `tracing` has cached the statement as disabled.
    tracing::callsite::rebuild_interest_cache();
    let access = Access {
        networks: vec!["10.0.0.0/8".parse().unwrap()],
        ..Access::default()
    };
    let mut server = server(snapshot(HaState::Active), access);
    let blocked_origin = Origin::from_addresses([192, 0, 2, 7].into(), [10, 0, 0, 1].into());
    for _ in 0..ATTEMPTS {
        let mut request = Request::get("/").body(Body::empty()).unwrap();
        request.extensions_mut().insert(Peer(blocked_origin));
        let response = server.call(request).await.unwrap();
        assert_eq!(response.status(), StatusCode::FORBIDDEN);
    }
    let lines = recent_log(ATTEMPTS, |line| {
        line.text.contains("rejected a request from 192.0.2.7")
    });
    assert!((1..ATTEMPTS / 2).contains(&lines.len()), "{}", lines.len());
}

fn transport() -> metrics::TransportMetrics {
    metrics::TransportMetrics {
        expires_s: 1_800_000_000,
        paths: Vec::new(),
        round_trips: Vec::new(),
    }
}
