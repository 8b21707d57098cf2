//! `tokens`: the cost of signing a block token on the NameNode and verifying it on a DataNode.

use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use anyhow::Result;
use hadal_proto::client::BlockToken;
use hadal_token::{Access, Signer, Verifier};
use hadal_types::{BlockId, Tick};
use std::time::Instant;

/// Tokens per run.
const TOKENS: u64 = 200_000;
const USER: &str = "somebody";

/// Runs the benchmark.
///
/// # Errors
/// Fails if a token is rejected.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let now = Tick(0);
    let mut number = 0;
    let signer = Signer::new(now, 3_600_000, || {
        number += 1;
        number
    });
    let mut verifier = Verifier::default();
    verifier.learn(now, &signer.keys(now));
    let mut all: [Vec<Run>; 2] = Default::default();
    for round in 0..=settings.runs {
        let began = Instant::now();
        let sign = |id| signer.sign(now, USER, BlockId(id), Access::Read);
        let tokens: Vec<BlockToken> = (0..TOKENS).map(sign).collect();
        let signed = per_token(began);
        let began = Instant::now();
        for (id, token) in (0..).zip(&tokens) {
            verifier.verify(now, token, BlockId(id), Access::Read, Some(USER))?;
        }
        let verified = per_token(began);
        if round > 0 {
            all[0].push(signed);
            all[1].push(verified);
        }
    }
    let unit = ("ns", Better::Lower);
    let rows = ["sign", "verify"].into_iter().zip(&all);
    let rows = rows.map(|(figure, runs)| Row::new(figure, "one core", unit, "", runs));
    Ok(BenchmarkResult {
        name: "tokens".into(),
        notes: vec![
            "in process; a NameNode signs one token per block in a response, and a DataNode verifies one per stream or call".into(),
        ],
        rows: rows.collect::<Result<_>>()?,
    })
}

/// Returns the average time per token since `began`.
fn per_token(began: Instant) -> Run {
    Run {
        value: began.elapsed().as_nanos() as f64 / TOKENS as f64,
        ..Run::default()
    }
}
