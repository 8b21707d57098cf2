//! The risks that a step of a migration takes only if the operator accepts them by name.

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};
use std::fmt::Display;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Risk {
    /// During a rehearsal, HDFS's short-circuit readers may get old bytes
    StaleShortCircuitReads,
    /// Finalizing an export may delete the only copy of a block that HDFS lacks
    MissingBlocks,
    /// Finalizing an export does not read HDFS's copies, and so overlooks damage inside them
    UnverifiedData,
}

#[derive(Args, Debug)]
pub(crate) struct AcceptedRisks {
    /// Proceed despite this risk, as the command's refusal names it
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    accept_risk: Vec<Risk>,
}

impl AcceptedRisks {
    pub(crate) fn contains(&self, risk: Risk) -> bool {
        self.accept_risk.contains(&risk)
    }

    /// Fails with `explanation` unless `risk` was accepted.
    pub(crate) fn require(&self, risk: Risk, explanation: impl Display) -> Result<()> {
        let name = risk.to_possible_value().expect("every risk has a name");
        ensure!(
            self.contains(risk),
            "{explanation}. To proceed anyway, pass --accept-risk {}",
            name.get_name()
        );
        Ok(())
    }
}
