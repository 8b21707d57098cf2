//! The verdict on a whole cluster.

use crate::checks::{self, Context};
use crate::finding::{Finding, Verdict};
use crate::survey::{Node, STATUS_WITHHELD, Survey};

/// Everything that needs an operator's attention.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Assessment {
    /// What makes the cluster unhealthy, most serious first.
    pub problems: Vec<Finding>,
    pub notices: Vec<Finding>,
}

impl Assessment {
    #[must_use]
    pub fn new(survey: &Survey, context: &Context) -> Self {
        let mut findings = match unreachable(survey) {
            Some(finding) => vec![finding],
            None => checks::all(survey, context),
        };
        findings.retain(|it| it.verdict != Verdict::Good);
        findings.sort_by_key(|it| it.verdict != Verdict::Bad);
        let (notices, problems) = findings
            .into_iter()
            .partition(|it| it.verdict == Verdict::Poor);
        Self { problems, notices }
    }

    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.problems.is_empty()
    }

    /// Lists the problems and then the notices, each with that word.
    pub fn findings(&self) -> impl Iterator<Item = (&'static str, &Finding)> {
        let problems = self.problems.iter().map(|it| ("problem", it));
        problems.chain(self.notices.iter().map(|it| ("notice", it)))
    }
}

/// Returns one finding for the whole cluster if all of its nodes fail in the same way.
fn unreachable(survey: &Survey) -> Option<Finding> {
    let (detail, remedy) = if survey.is_forbidden() {
        (STATUS_WITHHELD.to_owned(), checks::USE_ANOTHER_CERTIFICATE)
    } else if survey.nodes().any(Node::responds) {
        return None;
    } else if let Some(first) = survey.nodes().next() {
        (
            format!(
                "no node responds; {} at {}: {}",
                first.id,
                first.address,
                first.obstacle()?
            ),
            "start the nodes (`systemctl start hadal-ROLE@ID', or `hadal dev'); if they are running, run `hadal doctor'",
        )
    } else {
        ("no NameNode is configured".into(), "set cluster.namenodes")
    };
    Some(Finding::new("cluster", Verdict::Bad, detail, remedy))
}
