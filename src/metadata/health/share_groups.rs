//! The part of a health check that finds settings with which share groups lose dead letters or
//! scheduled records, or receive records early.

use super::Facts;
use crate::controller::share_level;
use crate::records::ResourceKind;
use crate::share_settings::{
    DEAD_LETTERS_LEVEL, ENABLE_KEY, UnusableTopic, are_delays_in_use, check_dead_letter_topic,
    is_scheduled,
};
use crate::topic_settings::TopicSettings;
use milena_settings::key;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{shell_word, shown};
use milena_wire::release;

/// The number of groups and topics that are reported.
const RESOURCES_MAX: usize = 20;

pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    let of_resources =
        facts
            .image
            .configs
            .iter()
            .filter_map(|(resource, values)| match resource.kind {
                ResourceKind::Group => {
                    let topic = values.get(&*key!("errors.deadletterqueue.topic.name"))?;
                    dropped_letters(facts, &resource.name, topic.trim())
                }
                ResourceKind::Topic => size_limit(facts, &resource.name),
                ResourceKind::Broker | ResourceKind::ClientMetrics => None,
            });
    of_resources
        .take(RESOURCES_MAX)
        .chain(ignored_delays(facts))
        .collect()
}

fn dropped_letters(facts: &Facts<'_>, group: &str, topic: &str) -> Option<Problem> {
    if topic.is_empty() || share_level(facts.image) < DEAD_LETTERS_LEVEL {
        return None;
    }
    let cause = check_dead_letter_topic(facts.image, facts.tables, facts.node, topic).err()?;
    let [group_operand, operand] = [group, topic].map(shell_word);
    let rename = format!(
        "`milena configs --group {group_operand} --add-config errors.deadletterqueue.topic.name=TOPIC`"
    );
    let advice = match cause {
        UnusableTopic::InvalidName(_) => format!("run {rename}"),
        UnusableTopic::Missing => format!(
            "run `milena topics create {operand} --config {ENABLE_KEY}=true`, or correct the name with {rename}"
        ),
        UnusableTopic::NotEnabled => {
            format!("run `milena configs --topic {operand} --add-config {ENABLE_KEY}=true`")
        }
    };
    let message = format!(
        "the share group {} drops its dead letters, because the topic {} cannot be used: {cause}",
        shown(group),
        shown(topic)
    );
    Some(Problem::new(Severity::Warning, Kind::DeadLetters, message, &advice).about(shown(group)))
}

fn size_limit(facts: &Facts<'_>, topic: &str) -> Option<Problem> {
    let settings = is_scheduled(facts.image, topic)
        .then(|| TopicSettings::resolve(facts.image, facts.tables, facts.node, topic))?;
    let bytes = settings.retention_bytes.filter(|_| settings.deletes)?;
    let message = format!(
        "retention.bytes={bytes} can delete scheduled records of {topic} before they are due"
    );
    let advice = format!("run `milena configs --topic {topic} --add-config retention.bytes=-1`");
    Some(Problem::new(Severity::Notice, Kind::Schedule, message, &advice).about(topic))
}

/// Reports the brokers that were rolled back after delays were set.
fn ignored_delays<'a>(facts: &'a Facts<'_>) -> impl Iterator<Item = Problem> + 'a {
    let older = facts.brokers.iter().filter(|(_, status)| {
        !release::is_0_4_or_later(status.version.as_deref().unwrap_or(release::UNREPORTED))
    });
    older.take_while(|_| are_delays_in_use(facts.image)).map(|(id, _)| {
        let message = format!("broker {id} runs a version before 0.4, which delivers records to share groups without their delays");
        Problem::new(Severity::Critical, Kind::RulesIgnored, message, "stop or upgrade it").about("delays").on(*id)
    })
}
