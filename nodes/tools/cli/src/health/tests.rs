//! Tests of the findings and the status screen, with made-up surveys.

use super::ok_to_stop::check_writes;
use super::status::Status;
use hadal_config::Config;
use hadal_health::checks::{self, Context};
use hadal_health::finding::Verdict::{self, Bad, Degraded, Good, Poor};
use hadal_health::survey::{Failure, Nameservice, Node, Reply, Report, Survey};
use hadal_proto::admin::{DatanodeState, DatanodeStatus, NamenodeStats, NodeStatus, Problem};
use hadal_proto::admin::{Histogram, JournalLatency};
use hadal_proto::sharing::{Holder, NodeShortage, Resource, Shortage};
use hadal_proto::sharing::{TopReport, Usage, UsageRow};
use hadal_proto::upgrade::OpenUpgrade;
use hadal_types::{BlockId, HaState, Role, TxId};
use std::sync::Arc;

fn node(id: &str, role: Role, state: HaState) -> Node {
    let stats = NamenodeStats {
        state,
        ..NamenodeStats::default()
    };
    Node {
        role,
        id: id.into(),
        address: ([127, 0, 0, 1], 8020).into(),
        reply: Ok(Reply {
            status: NodeStatus {
                name: id.into(),
                state,
                safe_mode: false,
                info: Default::default(),
                software: "1".into(),
                wall_ms: 0,
            },
            diagnosis: Default::default(),
            stats: (role == Role::Namenode).then(|| stats.into()),
            ahead_ms: 0,
            certificate_days: Some(100),
        }),
    }
}

fn datanode(number: usize, state: DatanodeState) -> DatanodeStatus {
    DatanodeStatus {
        uuid: Default::default(),
        name: format!("dn{number}"),
        address: ([127, 0, 0, 1], 9866).into(),
        http_address: Default::default(),
        host_name: String::new(),
        rack: String::new(),
        state,
        last_contact_ms: 0,
        streams: 0,
        failed_volumes: 0,
        storages: Vec::new(),
        software: "1".into(),
        held_up: Vec::new(),
        shards: 1,
        slow: Vec::new(),
        health: None,
        last_report_ms: None,
        replicas: 0,
        impairments: Vec::new(),
    }
}

/// Returns the survey of a healthy cluster after `change`.
fn survey(change: impl FnOnce(&mut Nameservice)) -> Survey {
    let mut nameservice = Nameservice {
        name: "ns".into(),
        namenodes: vec![
            node("nn1", Role::Namenode, HaState::Active),
            node("nn2", Role::Namenode, HaState::Standby),
        ],
        journalnodes: ["jn1", "jn2", "jn3"]
            .map(|id| node(id, Role::Journalnode, HaState::Initializing))
            .into(),
        report: Some(Ok(Arc::new(Report {
            datanodes: [1, 2].map(|it| datanode(it, DatanodeState::Live)).into(),
            ..Report::default()
        }))),
    };
    change(&mut nameservice);
    Survey {
        nameservices: vec![nameservice],
    }
}

fn report(nameservice: &mut Nameservice) -> &mut Report {
    Arc::make_mut(nameservice.report.as_mut().unwrap().as_mut().unwrap())
}

fn nn1(nameservice: &mut Nameservice) -> &mut Reply {
    nameservice.namenodes[0].reply.as_mut().unwrap()
}

fn stop(nodes: &mut [Node]) {
    for node in nodes {
        node.reply = Err(Failure::Unreachable("timed out".into()));
    }
}

fn stop_all(nameservice: &mut Nameservice) {
    stop(&mut nameservice.namenodes);
    stop(&mut nameservice.journalnodes);
    nameservice.report = None;
}

/// Asserts a check's verdict after `change`, and that `status` fails only for a problem.
#[track_caller]
fn expect(check: &str, verdict: Verdict, change: impl FnOnce(&mut Nameservice)) {
    let (survey, config) = (survey(change), Config::default());
    let all = checks::all(&survey, &Context::of(&config));
    let found = all.iter().find(|it| it.check.starts_with(check));
    assert_eq!(found.map(|it| it.verdict), Some(verdict), "{all:?}");
    let is_healthy = Status::new(survey, &config).assessment.is_healthy();
    assert_eq!(is_healthy, matches!(verdict, Good | Poor), "{all:?}");
}

#[test]
fn remedy_names_the_systemd_unit_outside_development_clusters() {
    let survey = survey(|it| stop(&mut it.journalnodes));
    let screen = Status::new(survey, &Config::default()).lines().join("\n");
    assert!(
        screen.contains("systemctl start hadal-journalnode@jn1"),
        "{screen}"
    );
}

#[test]
fn datanodes_that_are_unexpectedly_down_are_reported() {
    use DatanodeState::{Dead, DeadInMaintenance, Stale};
    for (state, verdict) in [(DeadInMaintenance, Good), (Stale, Degraded), (Dead, Bad)] {
        expect("DataNodes", verdict, |it| {
            report(it).datanodes[0].state = state
        });
    }
    expect("DataNodes", Degraded, |it| {
        report(it).datanodes[0].last_contact_ms = 10_000
    });
}

#[test]
fn datanode_may_not_stop_while_writes_depend_on_it_because_another_is_down() {
    use DatanodeState::{Dead, Decommissioned, Live, Stale};
    for (states, min_write_replicas, is_refused) in [
        (&[Live, Live, Live][..], 2, false),
        (&[Live, Live, Stale], 2, true),
        (&[Live, Live, Dead], 2, true),
        (&[Live, Live, Dead], 1, false),
        (&[Live, Live, Dead, Live], 2, false),
        (&[Stale, Live, Dead], 2, false),
        (&[Live, Live, Decommissioned], 2, false),
        (&[Live, Live], 2, false),
    ] {
        let datanodes = states.iter().enumerate().map(|(at, it)| datanode(at, *it));
        let report = Report {
            datanodes: datanodes.collect(),
            ..Report::default()
        };
        let mut config = Config::default();
        config.namenode.min_write_replicas = min_write_replicas;
        let obstacle = check_writes(&report, &[&"dn0".to_owned()].into(), &config);
        assert_eq!(obstacle.is_some(), is_refused, "{states:?}");
    }
}

#[test]
fn bytes_that_recovery_has_lost_are_a_notice() {
    expect("lost bytes", Poor, |it| {
        nn1(it).stats.as_mut().unwrap().recovery_lost_bytes = 1;
    });
}

#[test]
fn cluster_without_enough_datanodes_is_unhealthy() {
    expect("too few", Degraded, |it| {
        report(it).stats.under_replicated = 1
    });
    expect("too few", Degraded, |it| {
        report(it).datanodes = vec![datanode(1, DatanodeState::InMaintenance)]
    });
}

#[test]
fn unresponsive_node_is_an_error_only_in_a_running_cluster() {
    expect("journalnode/jn1", Bad, |it| stop(&mut it.journalnodes[..1]));
    expect("journalnode/jn1", Degraded, stop_all);
}

#[test]
fn cluster_without_an_active_namenode_is_an_error() {
    expect("active NameNode", Bad, |it| {
        it.namenodes.remove(0);
        it.report = None;
    });
}

#[test]
fn thresholds_separate_notices_from_problems() {
    for (ahead_ms, verdict) in [(900, Good), (-1_100, Poor), (301_000, Bad)] {
        expect("clock", verdict, |it| nn1(it).ahead_ms = ahead_ms);
    }
    for (days, verdict) in [(100, Good), (20, Poor), (3, Bad)] {
        expect("node certificates", verdict, |it| {
            nn1(it).certificate_days = Some(days)
        });
    }
    for (remaining, verdict) in [(50, Poor), (5, Degraded)] {
        expect("capacity", verdict, |it| {
            let stats = &mut report(it).stats;
            (stats.capacity, stats.remaining) = (1_000, remaining);
        });
    }
    expect("missing blocks", Bad, |it| {
        report(it).stats.missing_blocks = 1
    });
}

#[test]
fn planned_work_is_a_notice() {
    expect("versions", Good, |_| {});
    expect("versions", Poor, |it| nn1(it).status.software = "2".into());
    expect("import", Poor, |it| {
        report(it).stats.import = Some(Box::default())
    });
    expect("decommissioning", Poor, |it| {
        report(it).datanodes[0].state = DatanodeState::Decommissioning
    });
    expect("rolling upgrade", Poor, |it| {
        nn1(it).stats.as_mut().unwrap().upgrade = Some(OpenUpgrade {
            started_ms: 0,
            txid: TxId(1),
            last_block: BlockId(1),
            converted_from: None,
        });
    });
}

#[test]
fn status_of_a_large_broken_cluster_fits_on_a_screen() {
    let broken = survey(|it| {
        stop(&mut it.journalnodes);
        let states = DatanodeState::ALL.into_iter().cycle();
        let nodes = (0..5_000)
            .zip(states)
            .map(|(number, state)| DatanodeStatus {
                failed_volumes: 1,
                ..datanode(number, state)
            });
        report(it).datanodes = nodes.collect();
        report(it).safe_mode = Some("dn, ".repeat(5_000));
    });
    let lines = Status::new(broken, &Config::default()).lines();
    let text = lines.join("\n");
    assert!(lines.len() < 30 && text.len() < 3_000, "{text}");
    assert!(
        text.contains("dn2 is dead") && text.contains("no quorum"),
        "{text}"
    );
}

#[test]
fn status_describes_stopped_nodes_and_small_counts_plainly() {
    let degraded = survey(|it| {
        let error = "unreachable: namenode/nn2 at [::1]:8020: no response";
        it.namenodes[1].reply = Err(Failure::Unreachable(error.into()));
        report(it).datanodes[0].state = DatanodeState::Stale;
        let stats = &mut report(it).stats;
        (stats.inodes, stats.blocks) = (2, 1);
    });
    let text = Status::new(degraded, &Config::default()).lines().join("\n");
    for part in [
        "namenode/nn2 at 127.0.0.1:8020: unreachable: no response\n",
        "1 live, 1 down\n",
        "dn1 is down\n",
        "2 files and directories, 1 block\n",
    ] {
        assert!(text.contains(part), "{part:?} not found in: {text}");
    }
}

#[test]
fn stopped_cluster_has_one_problem_and_no_figures() {
    let status = Status::new(survey(stop_all), &Config::default());
    assert_eq!(status.assessment.problems.len(), 1);
    let json = status.to_json();
    assert_eq!(
        json["nameservices"][0].get("missing_blocks"),
        Some(&serde_json::Value::Null)
    );
}

#[test]
fn refused_rules_and_callers_are_explained_in_full() {
    let long = "x".repeat(400);
    let survey = survey(|it| {
        nn1(it).diagnosis.problems = vec![
            Problem::new("ranger", &long),
            Problem::new("service_acls", "invalid XML"),
        ];
        it.report = Some(Err(Failure::Forbidden("denied by configured ACL".into())));
    });
    let screen = Status::new(survey, &Config::default()).lines().join("\n");
    for part in [
        "nn1 active (unhealthy)",
        &long,
        "8020: invalid XML",
        "configured ACL",
    ] {
        assert!(screen.contains(part), "{screen}");
    }
}

#[test]
fn availability_zones_appear_only_if_there_are_several() {
    let status = |racks: [&str; 2]| {
        let survey = survey(|it| {
            let stats = nn1(it).stats.as_mut().unwrap();
            (stats.is_zone_aware, stats.zone_exposure) = (true, Some(0));
            for (node, rack) in report(it).datanodes.iter_mut().zip(racks) {
                node.rack = rack.into();
            }
        });
        let status = Status::new(survey, &Config::default());
        assert!(status.assessment.problems.is_empty());
        format!("{}\n{}", status.lines().join("\n"), status.to_json())
    };
    assert!(!status(["/a/1", "/a/2"]).contains("zone"));
    let text = status(["/a/1", "/b/1"]);
    for part in [
        "zones /a, /b; unknown",
        "jn3 is unknown",
        "\"survives\":null",
    ] {
        assert!(text.contains(part), "{part:?} not found in: {text}");
    }
}

#[test]
fn only_recent_frequent_elections_are_reported() {
    let elect = |it: &mut Nameservice, count: usize, minutes_ago: u64| {
        nn1(it).stats.as_mut().unwrap().promotions = vec![Default::default(); count];
        nn1(it).status.wall_ms = minutes_ago * 60_000;
    };
    expect("elections", Poor, |it| elect(it, 4, 9));
    for (count, minutes_ago) in [(3, 9), (4, 11)] {
        let all = checks::all(
            &survey(|it| elect(it, count, minutes_ago)),
            &Context::default(),
        );
        assert!(!all.iter().any(|it| it.check.starts_with("elections")));
    }
}

#[test]
fn shortage_names_the_worst_node_and_its_largest_holder() {
    let short_of = |resource, is_exhausted| {
        move |it: &mut Nameservice| {
            let all = [("a", 200), ("b", 205), ("b", 210)].map(|(node, used)| NodeShortage {
                node: node.into(),
                shortage: Shortage {
                    resource,
                    used,
                    limit: 256,
                    is_exhausted,
                    holder: Some(Holder {
                        user: "etl\n".into(),
                        amount: 192,
                    }),
                },
                other_nodes: 1,
            });
            nn1(it).stats.as_mut().unwrap().shortages = all.into();
        }
    };
    expect(
        "namespace memory",
        Poor,
        short_of(Resource::NamespaceMemory, false),
    );
    expect(
        "namespace memory",
        Degraded,
        short_of(Resource::NamespaceMemory, true),
    );
    for remaining in [0, 500] {
        let full = survey(|it| {
            short_of(Resource::DiskSpace, true)(it);
            let stats = &mut report(it).stats;
            (stats.capacity, stats.remaining) = (1_000, remaining);
        });
        let screen = Status::new(full, &Config::default()).lines().join("\n");
        assert_eq!(screen.matches("user etl").count(), 1, "{screen}");
    }
    expect("streams", Poor, short_of(Resource::Streams, true));
    let all = checks::all(
        &survey(short_of(Resource::Streams, true)),
        &Context::default(),
    );
    assert_eq!(
        all.iter().find(|it| it.check == "streams").unwrap().detail,
        "exhausted on b, with 210 of 256 in use, of which user etl\\n holds 192; 3 more nodes are affected"
    );
}

fn notices(change: impl FnOnce(&mut Nameservice)) -> Vec<String> {
    let assessment = Status::new(survey(change), &Config::default()).assessment;
    assert_eq!(assessment.problems, []);
    let notices = assessment.notices.iter();
    notices
        .map(|it| format!("{}: {}", it.check, it.detail))
        .collect()
}

fn journal_latency(name: &str, write_us: u64, round_trip_us: Option<u64>) -> JournalLatency {
    JournalLatency {
        writes: Histogram::default().named(name),
        write_us: Some(write_us),
        round_trip_us,
    }
}

#[test]
fn journal_disks_and_links_are_slow_above_a_limit_or_far_behind_a_peer() {
    for (times_ms, slow) in [
        ([1, 1, 19], &[][..]),
        ([8, 12, 49], &[]),
        ([2, 1, 20], &["jn3"]),
        ([200, 8, 50], &["jn1", "jn3"]),
        ([200, 200, 200], &["jn1", "jn2", "jn3"]),
    ] {
        let disks = notices(|it| {
            for (node, ms) in it.journalnodes.iter_mut().zip(times_ms) {
                node.reply.as_mut().unwrap().diagnosis.append_us = Some(ms * 1_000);
            }
        });
        let links = notices(|it| {
            let members = ["jn1", "jn2", "jn3"].into_iter().zip(times_ms);
            let members = members.map(|(id, ms)| journal_latency(id, ms * 1_000, Some(ms * 1_000)));
            nn1(it).stats.as_mut().unwrap().journal_latency = members.collect();
        });
        for (found, start) in [
            (disks, "slow journal disk on "),
            (links, "slow link from nn1 to "),
        ] {
            let named = found.iter().map(|it| &it.strip_prefix(start).unwrap()[..3]);
            assert_eq!(Vec::from_iter(named), slow, "{found:?}");
            assert!(
                found
                    .iter()
                    .all(|it| it.contains("compared") == (slow.len() < 3))
            );
        }
    }
}

#[test]
fn without_a_lease_a_link_gets_the_time_that_the_disk_does_not_explain() {
    let found = notices(|it| {
        let times = [("jn1", 2, 1), ("jn2", 101, 1), ("jn3", 900, 200)];
        for (node, (.., append_ms)) in it.journalnodes.iter_mut().zip(times) {
            node.reply.as_mut().unwrap().diagnosis.append_us = Some(append_ms * 1_000);
        }
        let members = times.map(|(id, write_ms, _)| journal_latency(id, write_ms * 1_000, None));
        nn1(it).stats.as_mut().unwrap().journal_latency = members.into();
    });
    let checks = Vec::from_iter(found.iter().map(|it| it.split(':').next().unwrap()));
    assert_eq!(
        checks,
        ["slow journal disk on jn3", "slow link from nn1 to jn2"]
    );
}

#[test]
fn slow_edits_directory_and_datanodes_are_named() {
    let found = notices(|it| {
        it.journalnodes.clear();
        nn1(it).stats.as_mut().unwrap().journal_latency =
            vec![journal_latency("edits", 80_000, None)];
        report(it).datanodes[1].slow = vec!["disk: DS-1 takes 400 ms".into()];
    });
    let expected = [
        "slow edits directory: storing edits takes 80 ms",
        "slow DataNode dn2: disk: DS-1 takes 400 ms",
    ];
    assert_eq!(found, expected);
}

#[test]
fn queued_calls_are_blamed_on_a_user_only_if_calls_keep_the_namenode_busy() {
    let loaded = |queue_us, busy_s: u64| {
        move |it: &mut Nameservice| {
            let usage = |parts: u64| Usage {
                calls: parts * 600,
                busy_ns: parts * busy_s * 100_000_000,
                read: (10 - parts % 10) * (60 << 20),
                ..Usage::default()
            };
            let users = [("ann", 1), ("etl\n", 9)].map(|(user, parts)| UsageRow {
                user: user.into(),
                name: String::new(),
                usage: usage(parts),
            });
            report(it).load = Some(TopReport {
                total: usage(10),
                users: users.into(),
                ..TopReport::default()
            });
            nn1(it).stats.as_mut().unwrap().queue_us = Some(queue_us);
        }
    };
    let expected =
        "busy NameNode nn1: calls queue for 30 ms, and user etl\\n takes 90% of their time";
    assert_eq!(notices(loaded(30_000, 40)), [expected]);
    assert!(notices(loaded(30_000, 1)).is_empty() && notices(loaded(900, 40)).is_empty());
    let screen = Status::new(survey(loaded(900, 1)), &Config::default())
        .lines()
        .join("\n");
    for part in [
        "100/s in the last minute; user etl\\n takes 90%",
        "10 MB/s read, 0 B/s written in the last minute; user ann moves 90%",
    ] {
        assert!(screen.contains(part), "{screen}");
    }
}
