//! One entry of the table of problems, as nodes store, exchange and show it.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Kind;
use crate::model::{BrokerId, Timestamp};

/// The impact of a problem, from the highest to the lowest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Clients are affected, or the state is unknown.
    Critical,
    /// Redundancy is reduced, or clients will be affected soon.
    Warning,
    /// The cluster is healthy regardless.
    Notice,
}

impl Severity {
    /// Returns the name in output and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Severity::Critical => "critical",
            Severity::Warning => "warning",
            Severity::Notice => "notice",
        }
    }
}

/// Something that is wrong, with its remedy. The kind, the node and the subject identify it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The name of a [`Kind`], possibly one of a later release.
    pub kind: String,
    pub severity: Severity,
    pub message: String,
    /// The first few affected partitions, as `topic-index`.
    pub partitions: Vec<String>,
    pub advice: String,
    /// The broker or voter that has the problem, if it concerns one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<BrokerId>,
    /// The directory, listener, key or task that has the problem. It is the label of a metric, so
    /// clients must not be able to choose it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub subject: String,
    /// When a node first noticed the problem, if one has recorded it yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// The section of the manual that has the remedy. Earlier releases send none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub runbook: String,
}

impl Problem {
    /// The number of partitions that a problem names.
    pub const PARTITIONS_MAX: usize = 5;

    /// Creates a problem. `message` says what is wrong, and `advice` what to do.
    pub fn new(severity: Severity, kind: Kind, message: String, advice: &str) -> Problem {
        Problem {
            kind: kind.name().to_owned(),
            severity,
            message,
            partitions: Vec::new(),
            advice: advice.to_owned(),
            node: None,
            subject: String::new(),
            since: None,
            runbook: kind.runbook().to_owned(),
        }
    }

    /// Sets the [subject](Problem::subject).
    pub fn about(mut self, subject: impl ToString) -> Problem {
        self.subject = subject.to_string();
        self
    }

    /// Sets the node that has the problem.
    pub fn on(mut self, node: BrokerId) -> Problem {
        self.node = Some(node);
        self
    }

    /// Adds an affected partition.
    pub fn in_partition(mut self, partition: impl ToString) -> Problem {
        self.partitions.push(partition.to_string());
        self
    }

    /// Whether the problem is of this kind.
    pub fn is(&self, kind: Kind) -> bool {
        self.kind == kind.name()
    }

    /// Whether both describe the same problem, possibly at different times.
    pub fn is_same(&self, other: &Problem) -> bool {
        self.kind == other.kind && self.node == other.node && self.subject == other.subject
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = self.severity.name();
        writeln!(f, "{severity} [{}]: {}", self.kind, self.message)?;
        if !self.partitions.is_empty() {
            writeln!(f, "  including: {}", self.partitions.join(", "))?;
        }
        writeln!(f, "  advice: {}", self.advice)?;
        if let Some(since) = self.since {
            writeln!(f, "  since: {}", since.to_utc_text())?;
        }
        if !self.runbook.is_empty() {
            writeln!(f, "  runbook: {}", self.runbook)?;
        }
        Ok(())
    }
}
