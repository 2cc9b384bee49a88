//! `--describe` of the group commands: collects the offsets and lag, the members or the state of
//! groups, and prints them as JSON or as the tables of Kafka's tools.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::lag::GroupLag;
use super::{Group, GroupCommand, Kind, streams, words};
use crate::session::{Done, Failure};
use milena_client::lag::Position;
use milena_client::{IsolationLevel, MemberDescription, OffsetSpec};
use milena_wire::CollectTree as _;
use milena_wire::model::{Explained, LeaderEpoch, TopicPartition, shell_operand, shown};

/// A partition for which a group has an offset, or which it has been assigned.
pub(super) struct Row<'a> {
    pub(super) tp: TopicPartition,
    pub(super) offset: Option<i64>,
    pub(super) leader_epoch: Option<LeaderEpoch>,
    pub(super) end: Option<i64>,
    /// The lag as Kafka's tool computes it.
    pub(super) lag: Option<i64>,
    pub(super) member: Option<&'a MemberDescription>,
}

impl GroupCommand<'_> {
    /// Describes the selected groups.
    pub(super) async fn describe(&self) -> Done {
        let GroupCommand {
            session, arguments, ..
        } = self;
        if !words(arguments.state.as_deref()).is_empty() {
            return Err("--state takes a value only with --list".into());
        }
        let shows_offsets =
            !arguments.members && arguments.state.is_none() && !self.streams.topology;
        let mut json = Vec::new();
        for mut group in self.groups().await? {
            if self.kind == Kind::Share {
                let members = &mut group.common.members;
                members.sort_by(|one, other| one.member_id.cmp(&other.member_id));
            }
            if !session.is_json() {
                self.note_state(&group, shows_offsets);
            }
            // The JSON of a streams group is the same in every view.
            let (rows, lag) = if shows_offsets || session.is_json() && self.kind == Kind::Streams {
                self.measure(&group).await?
            } else {
                Default::default()
            };
            if session.is_json() {
                json.push(self.to_json(&group, &rows, &lag));
                continue;
            }
            let table = match &group.streams {
                Some(group) if self.streams.topology => streams::topology(group),
                _ if arguments.members => self.members_table(&group),
                _ if shows_offsets => self.offsets_table(&group, &rows, &lag),
                _ => self.state_table(&group),
            };
            if !table.is_empty() {
                if self.kind != Kind::Streams {
                    session.print("\n");
                }
                session.print_table(&table);
            } else if shows_offsets && self.kind == Kind::Share {
                let id = shown(&group.common.group_id);
                session.print(&format!(
                    "\nShare group '{id}' has no offset information.\n"
                ));
            }
        }
        if session.is_json() {
            session.print_json(&Value::Array(json));
        }
        Ok(())
    }

    /// Prints a note if the group is empty, rebalancing or not ready.
    fn note_state(&self, group: &Group, shows_offsets: bool) {
        let group = &group.common;
        let id = shown(&group.group_id);
        self.session.note(&match (self.kind, &*group.state) {
            (Kind::Consumer, "Empty") => format!("\nConsumer group '{id}' has no active members."),
            (
                Kind::Consumer,
                "PreparingRebalance" | "CompletingRebalance" | "Assigning" | "Reconciling",
            ) => {
                format!("\nWarning: Consumer group '{id}' is rebalancing.")
            }
            (Kind::Share, _) if !shows_offsets && group.members.is_empty() => {
                format!("\nShare group '{id}' has no active members.")
            }
            (Kind::Streams, "Empty") => format!("Streams group '{id}' has no active members."),
            (Kind::Streams, "NotReady") => {
                let operand = shell_operand(&group.group_id);
                format!("Streams group '{id}' is not ready; see milena why group {operand}")
            }
            _ => return,
        });
    }

    /// Returns the rows and the lag of a group, and prints the warnings about the lag.
    async fn measure<'a>(&self, group: &'a Group) -> Result<(Vec<Row<'a>>, GroupLag), Failure> {
        let admin = &self.session.admin;
        let id = &group.common.group_id;
        let positions = self.kind.positions(admin, group).await?;
        // An offset is unknown for a deleted or leaderless partition.
        let lookup = async |spec: OffsetSpec, is_needed: bool| {
            let mut found = BTreeMap::new();
            if is_needed {
                let requested = positions.keys().map(|tp| (tp.clone(), spec)).collect_tree();
                found = admin
                    .list_offsets(requested, IsolationLevel::default())
                    .await?;
            }
            Ok::<_, Failure>(move |tp: &TopicPartition| {
                Some(found.get(tp)?.as_ref().ok()?.offset?.0)
            })
        };
        // Without an offset, a whole partition counts as the lag of a streams group.
        let start = lookup(OffsetSpec::Earliest, self.kind == Kind::Streams).await?;
        let end = lookup(OffsetSpec::Latest, self.kind != Kind::Share).await?;
        let mut members = BTreeMap::new();
        for member in &group.common.members {
            members.extend(member.assignment.iter().map(|tp| (tp, member)));
        }
        let rows = positions.iter().map(|(tp, (position, leader_epoch))| {
            let offset = position.offset().map(|offset| offset.0);
            let lag = match position {
                Position::Share(info) => info.lag,
                Position::Committed(_) => end(tp)
                    .zip(offset.or(start(tp)))
                    .map(|(end, first)| end - first),
            };
            Row {
                tp: tp.clone(),
                offset,
                leader_epoch: *leader_epoch,
                end: end(tp),
                lag,
                member: members.get(tp).copied(),
            }
        });
        let rows = rows.collect();
        // Only Milena's brokers report that they omit topics that the user may not describe.
        let explained = admin.explain(Explained::Group(id.clone())).await;
        let has_hidden_topics = explained.is_ok_and(|it| it.has_hidden_topics());
        let lag = GroupLag::measure(
            admin,
            id,
            &positions,
            self.arguments.lag_seconds,
            has_hidden_topics,
        )
        .await?;
        lag.print_notes(self.session, id);
        Ok((rows, lag))
    }

    fn to_json(&self, group: &Group, rows: &[Row<'_>], lag: &GroupLag) -> Value {
        let common = &group.common;
        let offsets = rows.iter().map(|row| {
            let mut object =
                json!({"topic": &*row.tp.topic, "partition": row.tp.partition, "lag": row.lag});
            if self.kind == Kind::Share {
                object["startOffset"] = json!(row.offset);
            } else {
                object["currentOffset"] = json!(row.offset);
                object["logEndOffset"] = json!(row.end);
            }
            if self.kind == Kind::Consumer {
                object["consumerId"] = json!(row.member.map(|member| &member.member_id));
            }
            lag.extend_json(&row.tp, object)
        });
        let members = common.members.iter().map(|member| {
            let mut object = json!({
                "consumerId": member.member_id,
                "clientId": member.client_id,
                "host": member.host,
                "assignment": assigned(&member.assignment),
            });
            if self.kind == Kind::Consumer {
                object["groupInstanceId"] = json!(member.group_instance_id);
            }
            object
        });
        let mut object = match &group.streams {
            Some(group) => streams::to_json(group),
            None => json!({ "members": members.collect::<Value>() }),
        };
        if self.kind == Kind::Consumer {
            object["type"] = json!(common.group_type);
            object["assignmentStrategy"] = json!(common.partition_assignor);
        }
        object["group"] = json!(common.group_id);
        object["state"] = json!(common.state);
        object["coordinator"] = json!(common.coordinator.id.0);
        object["offsets"] = offsets.collect();
        object["lag"] = lag.to_json();
        object
    }
}

/// Formats partitions as `orders:0,1;payments:2`.
pub(super) fn assigned(partitions: &BTreeSet<TopicPartition>) -> String {
    let mut topics = BTreeMap::<&str, Vec<String>>::new();
    for tp in partitions {
        let numbers = topics.entry(&tp.topic).or_default();
        numbers.push(tp.partition.to_string());
    }
    topics
        .into_iter()
        .map(|(topic, numbers)| format!("{topic}:{}", numbers.join(",")))
        .collect::<Vec<_>>()
        .join(";")
}
