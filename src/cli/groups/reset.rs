//! `--reset-offsets` of the group commands: computes new offsets, prints them, and commits them
//! with `--execute`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use super::{Group, GroupCommand, Kind, offsets_csv, partitions, streams};
use crate::client_properties::read_file;
use crate::session::{Done, Failure, Session};
use crate::table::Table;
use crate::typed_values::{self, now};
use milena_client::offset_reset::{Offsets, ResetError, ResetPlan, ResetTarget};
use milena_client::{ClientError, OffsetAndMetadata, OffsetSpec};
use milena_toolkit::time::{before, parse_duration};
use milena_wire::CollectTree as _;
use milena_wire::model::{ErrorCode, Offset, Timestamp, shown};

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
    /// Reset to the first record at or after this time, such as 2026-01-31 or 2026-01-31T12:00 (UTC
    /// unless it has an offset)
    #[arg(long, group = "to", value_name = "TIME", value_parser = typed_values::time)]
    to_datetime: Option<Timestamp>,
    /// Reset to the first record within this duration before now, such as 90m, 2d or P1DT2H
    #[arg(long, group = "to", value_name = "DURATION", value_parser = parse_duration)]
    by_duration: Option<Duration>,
    /// Reset to the offsets in a CSV file with lines of topic,partition,offset or
    /// group,topic,partition,offset
    #[arg(long, group = "to", value_name = "FILE")]
    from_file: Option<PathBuf>,
}

impl GroupCommand<'_> {
    /// Resets the offsets of the selected groups, and then deletes their selected internal topics.
    pub(super) async fn reset_offsets(&self) -> Done {
        let session = self.session;
        let reset = &self.arguments.reset;
        let (ids, groups) = self.empty_groups().await?;
        let topics = self.internal_topics(&groups)?;
        if ids.is_empty() && self.kind == Kind::Streams {
            return Ok(());
        }
        let repartition_topics: Vec<&str> = groups
            .iter()
            .filter_map(|group| group.streams.as_ref())
            .flat_map(|group| group.subtopologies.values())
            .flat_map(|subtopology| &subtopology.repartition_source_topics)
            .map(String::as_str)
            .collect();
        let mut plans = BTreeMap::new();
        for id in &ids {
            let plan = self.plan(id, ids.len() == 1, &repartition_topics).await?;
            plans.insert(id.clone(), plan);
        }
        if reset.execute {
            session.name_cluster();
            for (id, plan) in std::mem::take(&mut plans) {
                match self.commit(&id, &plan).await {
                    Ok(()) => {
                        plans.insert(id, plan);
                    }
                    Err(error) if ids.len() == 1 => return Err(error.into()),
                    // The output must still show the groups that were reset.
                    Err(error) => session.failed(format!("group {id}"), &error),
                }
            }
        }
        print(session, reset, &plans, ids.len() == 1);
        if !reset.execute && !reset.dry_run {
            session.note("dry run: nothing was changed; add --execute to commit these offsets");
        }
        if reset.execute && !session.has_failed() {
            streams::delete_topics(session, &topics).await?;
        } else {
            for topic in topics.values().flatten() {
                session.note(&format!(
                    "topic {topic} is deleted once the offsets are reset"
                ));
            }
        }
        Ok(())
    }

    /// Returns the ids of the groups to reset, and those groups that exist. Fails if one has members.
    async fn empty_groups(&self) -> Result<(Vec<String>, Vec<Group>), Failure> {
        let mut ids = Vec::new();
        let mut groups = Vec::new();
        for (id, group) in self
            .kind
            .describe(&self.session.admin, self.ids().await?)
            .await?
        {
            match group {
                Ok(group) if !matches!(&*group.common.state, "Empty" | "Dead") => {
                    let id = shown(id);
                    let state = group.common.state;
                    let members = if self.kind == Kind::Streams {
                        "the application"
                    } else {
                        "its consumers"
                    };
                    return Err(format!(
                        "group {id} is {state}: stop {members} first; nothing was changed"
                    )
                    .into());
                }
                Err(error) if self.kind == Kind::Streams => {
                    self.session.failed(format!("group {id}"), &error);
                    continue;
                }
                // The first commit creates a consumer group or a share group.
                Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {}
                group => groups.push(group?),
            }
            ids.push(id);
        }
        Ok((ids, groups))
    }

    /// Computes the new offsets of one group. `--all-topics` leaves out `skipped_topics`.
    async fn plan(
        &self,
        id: &str,
        is_only_group: bool,
        skipped_topics: &[&str],
    ) -> Result<Offsets, Failure> {
        let GroupCommand {
            session, arguments, ..
        } = self;
        if let Some(path) = &arguments.reset.from_file {
            let name = path.display();
            let bytes = read_file(path)?;
            let wanted = offsets_csv::parse(&bytes, id, is_only_group)
                .map_err(|error| format!("{name}, {error}"))?;
            let others = offsets_csv::other_spellings(&bytes, id);
            if let Some(other) = others.first().filter(|_| is_only_group) {
                session.note(&format!(
                    "note: skipped {} of the rows in {name}, because group {} is not {}; ids are case-sensitive",
                    others.len(),
                    shown(other),
                    shown(id)
                ));
            }
            if !arguments.topic.is_empty() {
                let selected = partitions(session, &arguments.topic).await?;
                if let Some(other) = wanted.keys().find(|tp| !selected.contains(tp)) {
                    let other = shown(other);
                    return Err(format!(
                        "{name} has an offset for {other}, which --topic does not select; nothing was changed"
                    )
                    .into());
                }
            }
            if wanted.is_empty() {
                session.note(&format!("note: {name} has no offsets for group {id}"));
            }
            return report(session, session.admin.clamp_offsets(wanted).await);
        }
        let stored = self.kind.stored_positions(&session.admin, id).await?;
        let committed: Offsets = stored
            .iter()
            .filter_map(|(tp, (position, _))| Some((tp.clone(), position.offset()?)))
            .collect_tree();
        let all = if arguments.all_topics {
            stored
                .into_keys()
                .filter(|tp| !skipped_topics.contains(&&*tp.topic))
                .collect_tree()
        } else if arguments.topic.is_empty() {
            return Err(self.no_topic());
        } else {
            partitions(session, &arguments.topic).await?
        };
        let target = arguments.reset.target().ok_or("no reset target specified; add --to-earliest, --to-latest, --to-offset, --shift-by, --to-datetime, --by-duration, --to-current or --from-file")?;
        let plan = session.admin.plan_offset_reset(all, &committed, target);
        report(session, plan.await)
    }

    async fn commit(&self, id: &str, plan: &Offsets) -> Result<(), ClientError> {
        let admin = &self.session.admin;
        let results = if self.kind == Kind::Share {
            admin.alter_share_group_offsets(id, plan.clone()).await?
        } else {
            let offsets = plan
                .iter()
                .map(|(tp, offset)| (tp.clone(), OffsetAndMetadata::from(*offset)));
            admin
                .alter_consumer_group_offsets(id, offsets.collect_tree())
                .await?
        };
        for (tp, result) in results {
            if let Err(error) = result {
                self.session.failed(format!("group {id}, {tp}"), &error);
            }
        }
        Ok(())
    }
}

fn print(
    session: &Session,
    reset: &ResetArguments,
    plans: &BTreeMap<String, Offsets>,
    is_only_group: bool,
) {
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
                &*offsets_csv::defused(id),
                topic,
                &partition.to_string(),
                &offset.to_string(),
            ];
            // A file for one group omits the group.
            milena_toolkit::csv::cell::line(&fields[usize::from(is_only_group)..])
        });
        session.print(&lines.collect::<String>());
        let is_defused = |id: &&String| !is_only_group && offsets_csv::defused(id) != **id;
        for id in plans.keys().filter(is_defused) {
            session.note(&format!(
                "note: group {} is exported after an apostrophe, so that spreadsheets do not evaluate it; for Kafka's tool, export it alone",
                shown(id)
            ));
        }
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

impl ResetArguments {
    fn target(&self) -> Option<ResetTarget> {
        let since = self
            .to_datetime
            .or(self.by_duration.map(|age| before(now(), age)));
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
