//! Why a policy set is refused.

use alloc::string::{String, ToString};
use thiserror::Error;

/// A part of a policy set that Hadal does not understand.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{subject}: {reason}")]
pub struct PolicyError {
    /// A policy, such as `policy 7 ("name")`, or a section of the JSON.
    pub subject: String,
    /// What is wrong with the subject.
    pub reason: Reason,
}

/// What is wrong with a part of a policy set.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Reason {
    /// The JSON is malformed, incomplete or inconsistent.
    #[error("{0}")]
    Invalid(String),
    /// The named feature or field could affect verdicts.
    #[error(
        "Hadal does not support {0}; change that in Ranger, because disabling the policy would also lift its denies"
    )]
    Unsupported(String),
    /// A tag policy covers HDFS, but the JSON does not say which paths have tags.
    #[error(
        "it needs the service's tags; supply them too, or add its name to ranger.ignored_tag_policies"
    )]
    MissingTags,
    /// A tag policy covers HDFS, but the tags could not be downloaded.
    #[error(
        "its denies apply to all paths until the tags are downloaded; fix that download, or disable the policy in Ranger"
    )]
    UnknownTags,
    /// A policy uses roles, but the JSON does not say who has them.
    #[error("it needs the service's roles (rangerRoles); supply them too")]
    MissingRoles,
}

impl Reason {
    pub(super) fn at(self, subject: &str) -> PolicyError {
        PolicyError {
            subject: subject.into(),
            reason: self,
        }
    }
}

impl From<serde_json::Error> for Reason {
    fn from(error: serde_json::Error) -> Self {
        Self::Invalid(["invalid JSON: ", &error.to_string()].concat())
    }
}
