//! `ranger`: compares the NameNode's CPU time per `getFileInfo` with 10,000 Ranger policies and
//! without Ranger.
//!
//! Each case has its own cluster. The load alternates between them, so that drift in the machine's
//! speed affects both equally.

use crate::cluster::{Cluster, PORTS, Shape, USER, one_worker, use_all_processors};
use crate::cpu::ThreadTimes;
use crate::fill;
use crate::load::{run_closed_loop, split_evenly};
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use crate::stats::median;
use anyhow::{Context, Result, ensure};
use hadal_client_core::{Dfs, FaultClass};
use serde_json::{Value, json};

const POLICIES: usize = 10_000;
/// The goal for the CPU time with policies, relative to the time without.
const RATIO_MAX: f64 = 1.2;
/// The numbers of connections and of callers. Callers that share a connection also share datagrams,
/// so their calls are cheap, and the policies account for more of the cost.
const LOADS: [(usize, usize); 2] = [(32, 32), (4, 256)];
/// How many times a run looks up each table on each cluster.
const PASSES: usize = 10;

/// Runs the benchmark on dedicated clusters.
///
/// # Errors
/// Fails if a cluster does not start, a call fails, or the policies are not enforced.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let file = tempfile::NamedTempFile::new()?;
    let policies: Vec<_> = (0..POLICIES).map(policy).collect();
    std::fs::write(&file, json!({ "policies": policies }).to_string())?;
    let shape = || Shape {
        datanodes: 1,
        ..Shape::default()
    };
    let mut second = settings.clone();
    second.port_base = settings.port_base.map(|base| base.saturating_add(PORTS));
    let path = file.path().to_string_lossy();
    let groups = tempfile::NamedTempFile::new()?;
    let memberships =
        ["users", "analysts", "emea", "team1", "team2"].map(|it| format!("{it}: {USER}\n"));
    std::fs::write(&groups, memberships.concat())?;
    let groups_path = groups.path().to_string_lossy();
    let variables = [
        ("HADAL_CLUSTER__GROUPS", &*groups_path),
        ("HADAL_RANGER__POLICY_FILE", &*path),
    ];
    let clusters = [
        Cluster::open_with_variables(settings, shape(), &variables[..1])?,
        Cluster::open_with_variables(&second, shape(), &variables)?,
    ];
    let result = one_worker()?.block_on(measure(&clusters, settings.runs));
    use_all_processors()?;
    result
}

fn table(number: usize) -> String {
    format!("/warehouse/db{}/table{number}", number / 100)
}

/// Every policy has a deny, because a lookup ignores those that only allow. One in ten has a
/// trailing wildcard, and one in a hundred has a wildcard that every lookup must try.
fn policy(number: usize) -> Value {
    let team = format!("team{}", number % 50);
    let (path, denied) = match number % 100 {
        _ if number == 0 => ("/denied".to_owned(), "public"),
        1 => (format!("/warehouse/*/pii{number}"), "public"),
        90.. => (format!("{}/day=*", table(number)), "contractors"),
        _ => (table(number), "contractors"),
    };
    let accesses = ["read", "write", "execute"].map(|name| json!({ "type": name }));
    json!({
        "id": number + 1,
        "resources": { "path": { "values": [path], "isRecursive": true } },
        "policyItems": [{ "groups": [team], "accesses": accesses }],
        "denyPolicyItems": [{ "groups": [denied], "accesses": accesses }],
    })
}

async fn measure(clusters: &[Cluster; 2], runs: usize) -> Result<BenchmarkResult> {
    // The stride is a prime, so consecutive calls hit unrelated policies.
    let partition = |at: usize| format!("{}/day=1", table(at * 7_919 % POLICIES));
    let paths: Vec<_> = (0..POLICIES).map(partition).collect();
    for (cluster, expected) in clusters.iter().zip([None, Some(FaultClass::AccessDenied)]) {
        let (admin, user) = (cluster.clients(1, true)?, cluster.clients(1, false)?);
        fill::directories(&admin, paths.clone(), 64).await?;
        admin[0].mkdirs("/denied", 0o755, true).await?;
        let class = user[0]
            .file_status("/denied")
            .await
            .err()
            .and_then(|it| it.class());
        ensure!(
            class == expected,
            "looking up /denied gave {class:?} instead of {expected:?}"
        );
    }
    let pids = [clusters[0].isolate("nn1")?, clusters[1].isolate("nn1")?];
    let (mut rows, mut notes) = (Vec::new(), Vec::new());
    for (connections, callers) in LOADS {
        let clients = [
            clusters[0].clients(connections, false)?,
            clusters[1].clients(connections, false)?,
        ];
        let mut samples = Vec::new();
        for _ in 0..=runs {
            let mut micros = [0.0; 2];
            for side in [0, 1].repeat(PASSES) {
                micros[side] +=
                    pass(pids[side], &clients[side], callers, &paths).await? / PASSES as f64;
            }
            samples.push(micros);
        }
        // The first run is the warm-up.
        let samples = &samples[1..];
        let load = format!("{callers} callers on {connections} connections");
        for (side, case) in ["no Ranger".into(), format!("{POLICIES} policies")]
            .iter()
            .enumerate()
        {
            let runs: Vec<_> = samples.iter().map(|it| Run::new(it[side])).collect();
            let unit = ("CPU-us/call", Better::Lower);
            rows.push(Row::new(
                format!("getFileInfo, {case}"),
                load.clone(),
                unit,
                "",
                &runs,
            )?);
        }
        let ratios: Vec<_> = samples
            .iter()
            .map(|[without, with]| with / without)
            .collect();
        let ratio = median(&ratios).context("no runs were measured")?;
        let verdict = if ratio <= RATIO_MAX { "met" } else { "MISSED" };
        notes.push(format!(
            "{load}: {ratio:.2} times the CPU time (goal: at most {RATIO_MAX}, {verdict})"
        ));
    }
    Ok(BenchmarkResult {
        name: "ranger".into(),
        notes,
        rows,
    })
}

/// Looks up each path once, and returns the CPU microseconds that process `pid` used per call.
async fn pass(pid: i32, clients: &[Dfs], callers: usize, paths: &[String]) -> Result<f64> {
    let inputs = split_evenly(paths.to_vec(), callers);
    let before = ThreadTimes::read(pid)?;
    run_closed_loop(
        inputs,
        |caller| clients[caller % clients.len()].clone(),
        |dfs: Dfs, path: String| async move {
            dfs.file_status(&path).await?;
            Ok(())
        },
    )
    .await?;
    let (_, _, seconds) = ThreadTimes::read(pid)?.since(&before);
    Ok(seconds * 1e6 / paths.len() as f64)
}
