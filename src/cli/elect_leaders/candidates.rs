//! Shows the candidates of an unclean election, and what each of them would lose.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use serde_json::json;

use crate::session::{Done, Session};
use crate::table::{NOTHING, Table};
use milena_client::ClientError;
use milena_wire::CollectTree as _;
use milena_wire::model::election::{Candidate, ElectionPlan, ElectionPlans, ReplicaState};
use milena_wire::model::{BrokerId, ErrorCode, TopicPartition};

type Selection<'a> = Option<&'a BTreeSet<TopicPartition>>;

/// Prints the candidates to standard output.
pub(super) async fn print_dry_run(session: &Session, selection: Selection<'_>) -> Done {
    if let Some(partitions) = selection {
        check_exist(session, partitions).await?;
    }
    let plans = fetch(session, selection).await?;
    if session.is_json() {
        session.print_json(&json!(plans));
    } else if plans.partitions.is_empty() && plans.omitted == 0 {
        session.print("No election is needed: every selected partition has a leader.\n");
    } else {
        session.print(&(describe(&plans) + &advice(&plans)));
        session.print("Dry run: nothing was changed.\n");
    }
    Ok(())
}

/// Prints the candidates to standard error, so that the output stays that of Kafka's tool.
pub(super) async fn note(session: &Session, selection: Selection<'_>) {
    // Apache Kafka and older releases do not support the request.
    let unsupported = [ErrorCode::UnsupportedVersion, ErrorCode::InvalidRequest].map(Some);
    match fetch(session, selection).await {
        Ok(plans) if plans.partitions.is_empty() => {}
        Ok(plans) => session.note(describe(&plans).trim_end()),
        Err(error) if unsupported.contains(&error.code()) => {}
        Err(error) => crate::warn(&format!("cannot show the candidates: {error}")),
    }
}

/// Fails for an unknown partition, which would otherwise look like one with a leader.
async fn check_exist(session: &Session, partitions: &BTreeSet<TopicPartition>) -> Done {
    let names: BTreeSet<String> = partitions
        .iter()
        .map(|it| it.topic.to_string())
        .collect_tree();
    for (name, topic) in session
        .admin
        .describe_topics(names.into_iter().collect())
        .await?
    {
        let count = topic
            .map_err(|error| format!("{name}: {error}"))?
            .partitions
            .len();
        let is_unknown = |it: &&TopicPartition| {
            *it.topic == *name && !usize::try_from(it.partition).is_ok_and(|index| index < count)
        };
        if let Some(unknown) = partitions.iter().find(is_unknown) {
            return Err(format!("{unknown}: there is no such partition").into());
        }
    }
    Ok(())
}

async fn fetch(session: &Session, selection: Selection<'_>) -> Result<ElectionPlans, ClientError> {
    let Some(selection) = selection else {
        return session.admin.plan_elections(None).await;
    };
    let topics: BTreeSet<&str> = selection.iter().map(|it| &*it.topic).collect_tree();
    let only_topic = topics.first().filter(|_| topics.len() == 1);
    let only_topic = only_topic.map(ToString::to_string);
    let mut plans = session.admin.plan_elections(only_topic).await?;
    plans
        .partitions
        .retain(|plan| selection.contains(&TopicPartition::new(&*plan.topic, plan.partition)));
    Ok(plans)
}

fn describe(plans: &ElectionPlans) -> String {
    let columns = [
        "PARTITION",
        "BROKER",
        "WAS-IN-SYNC",
        "LAST-EPOCH",
        "END-OFFSET",
        "WOULD-LOSE",
        "STATE",
    ];
    let mut table = Table::new(&columns.map(|name| (name, 0)));
    for plan in &plans.partitions {
        for candidate in &plan.candidates {
            table.row(row(plan, candidate));
        }
    }
    let mut text = table.text(None) + "\n";
    if plans.omitted > 0 {
        let _ = writeln!(text, "{} more partitions are not shown.", plans.omitted);
    }
    text
}

/// Returns what to do before the election about the replicas that cannot be compared.
fn advice(plans: &ElectionPlans) -> String {
    let line = |applies: fn(&ReplicaState) -> bool, advice: &str| {
        let candidates = plans.partitions.iter().flat_map(|plan| &plan.candidates);
        let brokers: BTreeSet<BrokerId> = candidates
            .filter(|it| applies(&it.state))
            .map(|it| it.broker)
            .collect_tree();
        let lines = brokers
            .iter()
            .map(|id| format!("Broker {id} may have more records. {advice}\n"));
        lines.collect::<String>()
    };
    line(
        ReplicaState::may_return,
        "If its disk is intact, bring it back first.",
    ) + &line(
        |state| *state == ReplicaState::Unreported,
        "It has not reported its log; if it runs an earlier release, upgrade it first.",
    )
}

fn row(plan: &ElectionPlan, candidate: &Candidate) -> [String; 7] {
    let log = candidate.state.log_end();
    let cell = |value: Option<String>| value.unwrap_or_else(|| NOTHING.to_owned());
    // A replica that was in sync and cannot be compared may have had any number of further records.
    let is_bound = plan
        .candidates
        .iter()
        .any(|other| other.was_in_sync && other.state.log_end().is_none())
        || plan.candidates.iter().all(|other| !other.was_in_sync);
    let loss = log.map(|log| match (plan.missing_offsets(log), is_bound) {
        (0, true) => "unknown".to_owned(),
        (offsets, true) => format!("at least {offsets} offsets"),
        (offsets, false) => format!("{offsets} offsets"),
    });
    let state = match (candidate.state, plan.leader == Some(candidate.broker)) {
        (ReplicaState::Online(_), true) => "becomes the leader",
        (ReplicaState::Online(_), false) => "online",
        (ReplicaState::Unreported, true) => "becomes the leader; has not reported its log",
        (ReplicaState::Unreported, false) => "has not reported its log",
        (ReplicaState::Lost, true) => "its disk is lost; becomes the leader, without local records",
        (ReplicaState::Lost, false) => "its disk is lost",
        (ReplicaState::Fenced, _) => "the broker is down",
        (ReplicaState::Offline, _) => "its log is offline",
        (ReplicaState::Unregistered, _) => "the broker is not registered",
    };
    [
        format!("{}-{}", plan.topic, plan.partition),
        candidate.broker.to_string(),
        if candidate.was_in_sync { "yes" } else { "no" }.to_owned(),
        cell(log.and_then(|log| Some(log.last_epoch?.to_string()))),
        cell(log.map(|log| log.end_offset.to_string())),
        cell(loss),
        state.to_owned(),
    ]
}
