//! The part of a health check that finds internal topics with weaker settings than a new cluster
//! would give them.

use super::{Facts, problem};
use crate::internal_topics;
use milena_wire::model::health::{Problem, Severity, kind};

pub(super) fn problems(facts: &Facts<'_>) -> impl Iterator<Item = Problem> {
    internal_topics::NAMES.into_iter().filter_map(|name| {
        let (message, advice) = weakness(facts, name)?;
        Some(problem(
            Severity::Warning,
            kind::WEAK_SETTINGS,
            message,
            &advice,
        ))
    })
}

/// Returns the weak setting of an internal topic, and the command that corrects it.
fn weakness(facts: &Facts<'_>, name: &str) -> Option<(String, String)> {
    let factor = facts.image.topic(name)?.replication_factor();
    let brokers = facts.image.brokers.len();
    let wanted = internal_topics::replication_factor(facts.tables, name, brokers).min(brokers);
    if factor < wanted {
        return Some((
            format!("{name} has replication factor {factor}; a new cluster would have {wanted}"),
            format!(
                "run `milena replicate --replication-factor {wanted} --topic {name} --execute`"
            ),
        ));
    }
    let min_isr = (facts.min_isr)(name);
    // A minimum that needs every replica would stop the coordinators whenever a broker stops.
    let wanted = internal_topics::min_isr(facts.tables, name, factor)
        .filter(|wanted| (min_isr + 1..factor).contains(wanted))?;
    Some((
        format!("{name} has min.insync.replicas={min_isr}; a new cluster would have {wanted}"),
        format!(
            "run `milena configs --alter --topic {name} --add-config min.insync.replicas={wanted}`"
        ),
    ))
}
