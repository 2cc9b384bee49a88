//! The part of a health check that finds internal topics with weaker settings than a new cluster
//! would give them, and restored topics that lack replicas.

use super::Facts;
use crate::controller::{PENDING_FACTOR, pending_factors};
use crate::image::Image;
use crate::internal_topics;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::operations::Goal;

pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    let problem = |(message, advice): (String, String)| {
        Problem::new(Severity::Warning, Kind::WeakSettings, message, &advice)
    };
    // Its advice replaces that for the internal topics, which the controller raises too.
    if let Some(pending) = pending_replicas(facts.image) {
        return vec![problem(pending)];
    }
    internal_topics::names(facts.image)
        .filter_map(|name| Some(problem(weakness(facts, name)?).about(name)))
        .collect()
}

/// Describes the topics that have yet to regain their replication factor after a restore.
fn pending_replicas(image: &Image) -> Option<(String, String)> {
    let running = image.operations.running().filter(|it| it.is_automatic);
    if running.is_some_and(|it| matches!(it.goal, Goal::ReplicationFactor { .. })) {
        let message = "restored topics are receiving their other replicas";
        return Some((message.to_owned(), "run `milena balance wait`".to_owned()));
    }
    let pending = pending_factors(image).filter(|(name, factor)| {
        image
            .topic(name)
            .is_some_and(|topic| topic.replication_factor() < usize::from(*factor))
    });
    let (name, factor) = pending.max_by_key(|(_, factor)| *factor)?;
    Some((
        format!("restored topics have fewer replicas than before; {name} had {factor}"),
        format!(
            "start {factor} brokers, or accept fewer replicas with `milena configs --alter --topic {name} --delete-config {PENDING_FACTOR}`"
        ),
    ))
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
