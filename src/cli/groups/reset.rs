//! `--reset-offsets` of `milena groups` and `milena share-groups`: computes new offsets, prints them,
//! and commits them with `--execute`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use chrono::{DateTime, Utc};
use clap::Args;
use serde_json::{Value, json};

use super::{offsets_csv, partitions};
use crate::cli::session::{Done, Failure, Session, read_file};
use crate::cli::table::Table;
use milena_client::offset_reset::{Offsets, ResetError, ResetPlan, ResetTarget};
use milena_client::{OffsetAndMetadata, OffsetSpec};
use milena_wire::model::parse_iso_duration;
use milena_wire::model::{ErrorCode, Offset, Timestamp, TopicPartition};

/// The options of `--reset-offsets`.
#[derive(Debug, Args)]
#[command(next_help_heading = "Reset options (with --reset-offsets)")]
pub(super) struct ResetArguments {
    /// Commit the new offsets
    #[arg(long)]
    execute: bool,
    /// Show the new offsets without committing them (default)
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Print the new offsets as CSV, for use with --from-file
    #[arg(long)]
    export: bool,
    /// Reset to the earliest offset
    #[arg(long, group = "to")]
    to_earliest: bool,
    /// Reset to the latest offset
    #[arg(long, group = "to")]
    to_latest: bool,
    /// Keep the committed offsets, and use the latest offset where there is none
    #[arg(long, group = "to")]
    to_current: bool,
    /// Reset to this offset
    #[arg(long, group = "to", value_name = "OFFSET")]
    to_offset: Option<i64>,
    /// Shift the committed offsets by this amount, which may be negative
    #[arg(long, group = "to", value_name = "COUNT", allow_hyphen_values = true)]
    shift_by: Option<i64>,
    /// Reset to the first record at or after this time, such as 2026-01-31T12:00:00.000 (UTC unless
    /// a zone is given)
    #[arg(long, group = "to", value_name = "TIME", value_parser = date_time)]
    to_datetime: Option<Timestamp>,
    /// Reset to the first record within this ISO 8601 duration before now, such as P1DT2H3M4S
    #[arg(long, group = "to", value_name = "DURATION", value_parser = duration)]
    by_duration: Option<i64>,
    /// Reset to the offsets in a CSV file with lines of topic,partition,offset or
    /// group,topic,partition,offset
    #[arg(long, group = "to", value_name = "FILE")]
    from_file: Option<PathBuf>,
}

/// The groups and topics whose offsets are reset.
pub(super) struct ResetScope<'a> {
    pub(super) groups: Vec<String>,
    /// The values of `--topic`.
    pub(super) topics: &'a [String],
    pub(super) all_topics: bool,
    /// The topics that `all_topics` leaves out.
    pub(super) skipped_topics: &'a [String],
    /// Whether the groups are share groups, whose start offsets are reset.
    pub(super) is_share: bool,
}

/// Resets the offsets of the selected groups.
pub(super) async fn reset(
    session: &Session,
    scope: &ResetScope<'_>,
    reset: &ResetArguments,
) -> Done {
    let ids = scope.groups.clone();
    let groups = if scope.is_share {
        session.admin.describe_share_groups(ids).await?
    } else {
        session.admin.describe_consumer_groups(ids).await?
    };
    let mut plans = BTreeMap::new();
    for (id, group) in groups {
        match group {
            Ok(group) if !matches!(&*group.state, "Empty" | "Dead") => {
                let id = milena_wire::model::shown(id);
                let state = group.state;
                return Err(format!(
                    "group {id} is {state}: stop its consumers first; nothing was changed"
                )
                .into());
            }
            // The first commit creates the group.
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {}
            group => drop(group?),
        }
        let plan = plan(session, scope, reset, &id).await?;
        plans.insert(id, plan);
    }
    for (id, plan) in &plans {
        if reset.execute {
            commit(session, scope, id, plan).await?;
        }
    }
    print(session, reset, &plans);
    if !reset.execute && !reset.dry_run {
        session.note("dry run: nothing was changed; add --execute to commit these offsets");
    }
    Ok(())
}

async fn commit(session: &Session, scope: &ResetScope<'_>, id: &str, plan: &Offsets) -> Done {
    let results = if scope.is_share {
        session
            .admin
            .alter_share_group_offsets(id, plan.clone())
            .await?
    } else {
        let offsets = plan
            .iter()
            .map(|(tp, offset)| (tp.clone(), OffsetAndMetadata::from(*offset)));
        session
            .admin
            .alter_consumer_group_offsets(id, offsets.collect())
            .await?
    };
    for (tp, result) in results {
        if let Err(error) = result {
            session.failed(format!("{}-{}", tp.topic, tp.partition), &error);
        }
    }
    Ok(())
}

fn print(session: &Session, reset: &ResetArguments, plans: &BTreeMap<String, Offsets>) {
    let rows = plans.iter().flat_map(|(id, plan)| {
        plan.iter()
            .map(move |(tp, offset)| (id, &*tp.topic, tp.partition, offset.0))
    });
    if session.is_json() {
        let rows = rows.map(|(id, topic, partition, offset)| {
            json!({"group": id, "topic": topic, "partition": partition, "newOffset": offset})
        });
        session.print_json(&Value::Array(rows.collect()));
    } else if reset.export {
        let lines = rows.map(|(id, topic, partition, offset)| {
            let fields = [
                id.as_str(),
                topic,
                &partition.to_string(),
                &offset.to_string(),
            ];
            // A file for one group omits the group.
            offsets_csv::line(&fields[usize::from(plans.len() == 1)..])
        });
        session.print(&lines.collect::<String>());
    } else {
        let columns = &[
            ("GROUP", 15),
            ("TOPIC", 15),
            ("PARTITION", 10),
            ("NEW-OFFSET", 0),
        ];
        let mut table = Table::new(columns);
        for (id, topic, partition, offset) in rows {
            table.row([
                id.clone(),
                topic.to_owned(),
                partition.to_string(),
                offset.to_string(),
            ]);
        }
        session.print("\n");
        session.print_table(&table);
    }
}

/// Computes the new offsets of one group.
async fn plan(
    session: &Session,
    scope: &ResetScope<'_>,
    reset: &ResetArguments,
    id: &str,
) -> Result<Offsets, Failure> {
    if let Some(path) = &reset.from_file {
        let wanted = offsets_csv::parse(&read_file(path)?, id, scope.groups.len() == 1)
            .map_err(|error| format!("{}, {error}", path.display()))?;
        if wanted.is_empty() {
            session.note(&format!(
                "note: {} has no offsets for group {id}",
                path.display()
            ));
        }
        return report(session, session.admin.clamp_offsets(wanted).await);
    }
    let current = current_offsets(session, scope, id).await?;
    let committed: Offsets = current
        .iter()
        .filter_map(|(tp, offset)| Some((tp.clone(), (*offset)?)))
        .collect();
    let all: BTreeSet<TopicPartition> = match (scope.all_topics, scope.topics.is_empty()) {
        (true, _) => {
            let is_skipped = |topic: &str| scope.skipped_topics.iter().any(|it| it == topic);
            current
                .into_keys()
                .filter(|tp| !is_skipped(&tp.topic))
                .collect()
        }
        (_, false) => partitions(session, scope.topics).await?,
        _ => return Err("no topic specified; add --topic NAME or --all-topics".into()),
    };
    let target = reset.target().ok_or("no reset target specified; add --to-earliest, --to-latest, --to-offset, --shift-by, --to-datetime, --by-duration, --to-current or --from-file")?;
    let plan = session.admin.plan_offset_reset(all, &committed, target);
    report(session, plan.await)
}

/// Returns the partitions that a group has offsets for. A share group's partition has no offset
/// until a member has fetched from it.
async fn current_offsets(
    session: &Session,
    scope: &ResetScope<'_>,
    id: &str,
) -> Result<BTreeMap<TopicPartition, Option<Offset>>, Failure> {
    let ids = vec![id.to_owned()];
    if scope.is_share {
        let listed = session.admin.list_share_group_offsets(ids).await?;
        let offsets = listed
            .into_values()
            .next()
            .transpose()?
            .into_iter()
            .flatten();
        return Ok(offsets.map(|(tp, info)| (tp, info.start_offset)).collect());
    }
    let listed = session.admin.list_consumer_group_offsets(ids).await?;
    let offsets = listed
        .into_values()
        .next()
        .transpose()?
        .into_iter()
        .flatten();
    Ok(offsets.map(|(tp, item)| (tp, Some(item.offset))).collect())
}

impl ResetArguments {
    /// Whether `--execute` is given.
    pub(super) fn is_executed(&self) -> bool {
        self.execute
    }

    /// Whether `--dry-run` is given.
    pub(super) fn is_dry_run(&self) -> bool {
        self.dry_run
    }

    fn target(&self) -> Option<ResetTarget> {
        let ago = |ms: i64| Timestamp(Utc::now().timestamp_millis().saturating_sub(ms));
        let since = self.to_datetime.or(self.by_duration.map(ago));
        let lookup = since
            .map(OffsetSpec::ForTimestamp)
            .or(self.to_earliest.then_some(OffsetSpec::Earliest))
            .or(self.to_latest.then_some(OffsetSpec::Latest));
        lookup
            .map(ResetTarget::Lookup)
            .or(self.to_offset.map(Offset).map(ResetTarget::Offset))
            .or(self.shift_by.map(ResetTarget::Shift))
            .or(self.to_current.then_some(ResetTarget::Current))
    }
}

/// Prints the notes of a plan and returns its offsets.
fn report(session: &Session, plan: Result<ResetPlan, ResetError>) -> Result<Offsets, Failure> {
    let plan = plan.map_err(|error| match error {
        ResetError::Client(error) => Failure::from(error),
        error => Failure::from(error.to_string()),
    })?;
    for note in &plan.clamped {
        session.note(&format!("note: {note}"));
    }
    Ok(plan.offsets)
}

pub(in crate::cli) fn date_time(text: &str) -> Result<Timestamp, String> {
    let in_utc = format!("{text}Z");
    let found = DateTime::parse_from_rfc3339(text)
        .or_else(|_| DateTime::parse_from_rfc3339(&in_utc))
        .or_else(|_| DateTime::parse_from_str(text, "%Y-%m-%dT%H:%M:%S%.f%#z"));
    let found = found.map_err(|_| "expected a time such as 2026-01-31T12:00:00.000")?;
    Ok(Timestamp(found.timestamp_millis()))
}

/// Parses an ISO 8601 duration of days, hours, minutes and seconds into milliseconds.
fn duration(text: &str) -> Result<i64, String> {
    let duration =
        parse_iso_duration(text).ok_or("expected an ISO 8601 duration such as P1DT2H3M4S")?;
    Ok(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_without_a_zone_is_utc() {
        for text in [
            "1970-01-01T00:00:01.500",
            "1970-01-01T00:00:01.500Z",
            "1970-01-01T01:00:01.500+01:00",
            "1970-01-01T01:00:01.500+0100",
        ] {
            assert_eq!(date_time(text), Ok(Timestamp(1500)), "{text}");
        }
        assert!(date_time("yesterday").is_err());
    }
}
