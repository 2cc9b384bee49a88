//! Has groups go on elsewhere: works out new offsets, shows them, and commits them if that is wanted.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use chrono::{DateTime, Utc};
use clap::Args;
use serde_json::{Value, json};

use super::{GroupsArguments, chosen, offsets_csv, partitions};
use crate::cli::session::{Done, Failure, Session, read_file};
use crate::cli::table::Table;
use milena_client::{IsolationLevel, OffsetAndMetadata, OffsetSpec};
use milena_wire::model::{ErrorCode, Offset, Timestamp, TopicPartition};

/// Where a group goes on.
#[derive(Debug, Args)]
#[command(next_help_heading = "With --reset-offsets")]
pub(super) struct ResetArguments {
    /// Do it
    #[arg(long)]
    execute: bool,
    /// Show what would be done; the default
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Print it as CSV, which --from-file reads
    #[arg(long)]
    export: bool,
    /// With the first record that is there
    #[arg(long, group = "to")]
    to_earliest: bool,
    /// With the next one that comes
    #[arg(long, group = "to")]
    to_latest: bool,
    /// Where it is; at the end of partitions of which it has committed nothing
    #[arg(long, group = "to")]
    to_current: bool,
    /// With this offset
    #[arg(long, group = "to", value_name = "OFFSET")]
    to_offset: Option<i64>,
    /// So many records later, or earlier if it is negative
    #[arg(long, group = "to", value_name = "COUNT", allow_hyphen_values = true)]
    shift_by: Option<i64>,
    /// With the first record since then: 2026-01-31T12:00:00.000, in UTC if it does not say
    #[arg(long, group = "to", value_name = "TIME", value_parser = date_time)]
    to_datetime: Option<Timestamp>,
    /// With the first record of the last: P1DT2H3M4S is a day, two hours, three minutes and four seconds
    #[arg(long, group = "to", value_name = "DURATION", value_parser = duration)]
    by_duration: Option<i64>,
    /// As a CSV file says: topic,partition,offset, or with the group in front
    #[arg(long, group = "to", value_name = "FILE")]
    from_file: Option<PathBuf>,
}

type Offsets = BTreeMap<TopicPartition, Offset>;

/// Does what the arguments say.
pub(super) async fn reset(session: &Session, arguments: &GroupsArguments) -> Done {
    let reset = &arguments.reset;
    let ids = chosen(session, arguments).await?;
    let is_one = ids.len() == 1;
    let mut plans = BTreeMap::new();
    for (id, group) in session.admin.describe_consumer_groups(ids).await? {
        match group {
            Ok(group) if !matches!(&*group.state, "Empty" | "Dead") => {
                let state = group.state;
                return Err(format!(
                    "group {id} is {state}: stop its consumers first; nothing was changed"
                )
                .into());
            }
            // It is made by its first offset.
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {}
            group => drop(group?),
        }
        let plan = plan(session, arguments, &id, is_one).await?;
        plans.insert(id, plan);
    }
    for (id, plan) in &plans {
        if reset.execute {
            commit(session, id, plan).await?;
        }
    }
    print(session, reset, &plans);
    if !reset.execute && !reset.dry_run {
        session.note("nothing was changed: add --execute to do it");
    }
    Ok(())
}

async fn commit(session: &Session, id: &str, plan: &Offsets) -> Done {
    let offsets = plan.iter();
    let offsets = offsets.map(|(at, offset)| (at.clone(), OffsetAndMetadata::from(*offset)));
    let committed = session
        .admin
        .alter_consumer_group_offsets(id, offsets.collect());
    for (at, result) in committed.await? {
        if let Err(error) = result {
            session.failed(format!("{}-{}", at.topic, at.partition), &error);
        }
    }
    Ok(())
}

fn print(session: &Session, reset: &ResetArguments, plans: &BTreeMap<String, Offsets>) {
    let rows = plans.iter().flat_map(|(id, plan)| {
        plan.iter()
            .map(move |(at, offset)| (id, &*at.topic, at.partition, offset.0))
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
            let (partition, offset) = (partition.to_string(), offset.to_string());
            table.row([id.clone(), topic.to_owned(), partition, offset]);
        }
        session.print("\n");
        session.print_table(&table);
    }
}

/// Where a group is to go on.
async fn plan(
    session: &Session,
    arguments: &GroupsArguments,
    id: &str,
    is_one: bool,
) -> Result<Offsets, Failure> {
    let reset = &arguments.reset;
    if let Some(path) = &reset.from_file {
        let wanted = offsets_csv::parse(&read_file(path)?, id, is_one)
            .map_err(|error| format!("{}, {error}", path.display()))?;
        if wanted.is_empty() {
            session.note(&format!(
                "note: {} has no offsets for group {id}",
                path.display()
            ));
        }
        return within(session, wanted).await;
    }
    let committed = session
        .admin
        .list_consumer_group_offsets(vec![id.to_owned()]);
    let committed = committed.await?.into_values().next().transpose()?;
    let committed = committed.unwrap_or_default().into_iter();
    let committed: Offsets = committed.map(|(at, one)| (at, one.offset)).collect();
    let all: BTreeSet<TopicPartition> = match (arguments.all_topics, arguments.topic.is_empty()) {
        (true, _) => committed.keys().cloned().collect(),
        (_, false) => partitions(session, &arguments.topic).await?,
        _ => return Err("in which topics? Add --topic NAME, or --all-topics".into()),
    };
    if let Some(offset) = reset.to_offset {
        let wanted = all.into_iter().map(|at| (at, Offset(offset)));
        return within(session, wanted.collect()).await;
    }
    if let Some(count) = reset.shift_by {
        let shifted = all.into_iter().map(|at| match committed.get(&at) {
            Some(offset) => Ok((at, *offset + count)),
            None => Err(Failure::from(format!(
                "{}-{} cannot be shifted: the group has committed nothing there",
                at.topic, at.partition
            ))),
        });
        return within(session, shifted.collect::<Result<_, _>>()?).await;
    }
    if reset.to_current {
        let (known, unknown) = all.into_iter().partition(|at| committed.contains_key(at));
        let mut plan = find(session, unknown, OffsetSpec::Latest).await?;
        plan.extend(
            committed
                .into_iter()
                .filter(|(at, _)| BTreeSet::contains(&known, at)),
        );
        return Ok(plan);
    }
    let ago = |ms: i64| Timestamp(Utc::now().timestamp_millis().saturating_sub(ms));
    let since = reset.to_datetime.or(reset.by_duration.map(ago));
    match (reset.to_earliest, reset.to_latest, since) {
        (true, ..) => find(session, all, OffsetSpec::Earliest).await,
        (_, true, _) => find(session, all, OffsetSpec::Latest).await,
        (.., Some(time)) => find(session, all, OffsetSpec::ForTimestamp(time)).await,
        _ => Err("where to? Add --to-earliest, --to-latest, --to-offset, --shift-by, --to-datetime, --by-duration, --to-current or --from-file".into()),
    }
}

/// These offsets of partitions; the end where there is no such record.
async fn find(
    session: &Session,
    partitions: BTreeSet<TopicPartition>,
    spec: OffsetSpec,
) -> Result<Offsets, Failure> {
    let asked = partitions.into_iter().map(|at| (at, spec)).collect();
    let listed = session.admin.list_offsets(asked, IsolationLevel::default());
    let (mut found, mut without) = (Offsets::new(), BTreeSet::new());
    for (at, listed) in listed.await? {
        let name = format!("{}-{}", at.topic, at.partition);
        let listed = listed.map_err(|error| format!("{name}: {error}"))?;
        match listed.offset {
            Some(offset) => drop(found.insert(at, offset)),
            None => drop(without.insert(at)),
        }
    }
    if !without.is_empty() && spec != OffsetSpec::Latest {
        found.extend(Box::pin(find(session, without, OffsetSpec::Latest)).await?);
    }
    Ok(found)
}

/// The nearest offsets that are there.
async fn within(session: &Session, wanted: Offsets) -> Result<Offsets, Failure> {
    let all: BTreeSet<TopicPartition> = wanted.keys().cloned().collect();
    let first = find(session, all.clone(), OffsetSpec::Earliest).await?;
    let end = find(session, all, OffsetSpec::Latest).await?;
    let within = wanted.into_iter().map(|(at, offset)| {
        let first = first.get(&at).copied().unwrap_or(offset);
        let end = end.get(&at).copied().unwrap_or(offset).max(first);
        let nearest = offset.clamp(first, end);
        if nearest != offset {
            let name = format!("{}-{}", at.topic, at.partition);
            session.note(&format!("note: {name} has {first} to {end}, not {offset}"));
        }
        (at, nearest)
    });
    Ok(within.collect())
}

fn date_time(text: &str) -> Result<Timestamp, String> {
    let in_utc = format!("{text}Z");
    let found = DateTime::parse_from_rfc3339(text)
        .or_else(|_| DateTime::parse_from_rfc3339(&in_utc))
        .or_else(|_| DateTime::parse_from_str(text, "%Y-%m-%dT%H:%M:%S%.f%#z"));
    let found = found.map_err(|_| "write it like 2026-01-31T12:00:00.000")?;
    Ok(Timestamp(found.timestamp_millis()))
}

/// Milliseconds of an ISO 8601 duration of days and less.
fn duration(text: &str) -> Result<i64, String> {
    let wrong = || "write it like P1DT2H3M4S".to_owned();
    let (days, time) = text.split_once('T').unwrap_or((text, ""));
    let mut rest = days.strip_prefix('P').ok_or_else(wrong)?.to_owned();
    rest.push_str(time);
    let units = match time.is_empty() {
        true => &[('D', 86_400.0)][..],
        false => &[('D', 86_400.0), ('H', 3_600.0), ('M', 60.0), ('S', 1.0)],
    };
    let (mut seconds, mut rest) = (0.0, rest.as_str());
    for (unit, length) in units {
        if let Some((number, after)) = rest.split_once(*unit) {
            let number: f64 = number.parse().map_err(|_| wrong())?;
            (seconds, rest) = (seconds + number * length, after);
        }
    }
    match rest.is_empty() && !text.ends_with(['P', 'T']) && seconds >= 0.0 {
        // Larger than a clock shows is as good as that.
        #[allow(clippy::cast_possible_truncation)]
        true => Ok((seconds * 1000.0) as i64),
        false => Err(wrong()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_days_and_times() {
        assert_eq!(duration("P1DT2H3M4S"), Ok(93_784_000));
        assert_eq!(duration("PT0.5S"), Ok(500));
        assert_eq!(duration("P2D"), Ok(172_800_000));
        for wrong in ["P", "1D", "PT", "PT5", "P5M", "PTxS", "P-1D"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
    }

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
