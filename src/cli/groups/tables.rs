//! The tables of `--describe`. Each type of group has the columns and widths of its Kafka tool, and
//! one function for each view fills the cells by column name.

use super::describe::{Row, assigned};
use super::lag::GroupLag;
use super::{Group, GroupCommand, Kind, streams};
use crate::table::{NOTHING, Table};

type Columns = &'static [(&'static str, usize)];

/// The columns of each view, after `GROUP`.
struct Layout {
    offsets: Columns,
    members: Columns,
    state: Columns,
    /// The columns that only `--verbose` shows, in addition to all epochs.
    verbose: &'static [&'static str],
}

#[rustfmt::skip]
const CONSUMER: Layout = Layout {
    offsets: &[
        ("TOPIC", 15), ("PARTITION", 10), ("LEADER-EPOCH", 15), ("CURRENT-OFFSET", 15),
        ("LOG-END-OFFSET", 15), ("LAG", 15), ("LAG-SECONDS", 15), ("CONSUMER-ID", 15), ("HOST", 15),
        ("CLIENT-ID", 0),
    ],
    members: &[
        ("CONSUMER-ID", 15), ("GROUP-INSTANCE-ID", 17), ("HOST", 15), ("CLIENT-ID", 15),
        ("#PARTITIONS", 15), ("CURRENT-EPOCH", 15), ("CURRENT-ASSIGNMENT", 20), ("TARGET-EPOCH", 15),
        ("TARGET-ASSIGNMENT", 20),
    ],
    state: &[
        ("COORDINATOR (ID)", 25), ("ASSIGNMENT-STRATEGY", 20), ("STATE", 20), ("GROUP-EPOCH", 15),
        ("TARGET-ASSIGNMENT-EPOCH", 25), ("#MEMBERS", 0),
    ],
    verbose: &["CURRENT-ASSIGNMENT", "TARGET-ASSIGNMENT"],
};

#[rustfmt::skip]
const SHARE: Layout = Layout {
    offsets: &[
        ("TOPIC", 15), ("PARTITION", 10), ("LEADER-EPOCH", 13), ("START-OFFSET", 13), ("LAG", 0),
        ("LAG-SECONDS", 0),
    ],
    members: &[
        ("CONSUMER-ID", 15), ("HOST", 15), ("CLIENT-ID", 15), ("#PARTITIONS", 12),
        ("MEMBER-EPOCH", 13), ("ASSIGNMENT", 0),
    ],
    state: &[
        ("COORDINATOR (ID)", 25), ("STATE", 15), ("GROUP-EPOCH", 12), ("ASSIGNMENT-EPOCH", 17),
        ("#MEMBERS", 0),
    ],
    verbose: &[],
};

#[rustfmt::skip]
const STREAMS: Layout = Layout {
    offsets: &[
        ("TOPIC", 15), ("PARTITION", 10), ("CURRENT-OFFSET", 15), ("LEADER-EPOCH", 15),
        ("LOG-END-OFFSET", 15), ("OFFSET-LAG", 0), ("LAG-SECONDS", 0),
    ],
    members: &[
        ("TARGET-ASSIGNMENT-EPOCH", 25), ("TOPOLOGY-EPOCH", 14), ("MEMBER", 15),
        ("MEMBER-PROTOCOL", 15), ("MEMBER-EPOCH", 15), ("PROCESS", 15), ("CLIENT-ID", 15),
        ("ASSIGNMENTS", 0),
    ],
    state: &[
        ("COORDINATOR (ID)", 25), ("ASSIGNOR", 15), ("STATE", 25), ("GROUP-EPOCH", 15),
        ("TARGET-ASSIGNMENT-EPOCH", 25), ("#MEMBERS", 0),
    ],
    verbose: &["CURRENT-OFFSET", "LOG-END-OFFSET", "MEMBER-PROTOCOL"],
};

impl GroupCommand<'_> {
    /// Returns an empty table with the requested columns of a view.
    fn table(&self, view: fn(&Layout) -> Columns) -> Table {
        let layout = match self.kind {
            Kind::Consumer => &CONSUMER,
            Kind::Share => &SHARE,
            Kind::Streams => &STREAMS,
        };
        let is_shown = |name: &str| match name {
            "LAG-SECONDS" => self.arguments.lag_seconds,
            _ => {
                self.arguments.verbose
                    || !name.ends_with("-EPOCH") && !layout.verbose.contains(&name)
            }
        };
        let mut columns = vec![("GROUP", 15)];
        columns.extend(view(layout).iter().filter(|(name, _)| is_shown(name)));
        Table::new(&columns)
    }

    pub(super) fn offsets_table(&self, group: &Group, rows: &[Row<'_>], lag: &GroupLag) -> Table {
        let mut table = self.table(|layout| layout.offsets);
        for row in rows {
            table.row_by_name(|name| match name {
                "TOPIC" => row.tp.topic.to_string(),
                "PARTITION" => row.tp.partition.to_string(),
                "LEADER-EPOCH" => cell(row.leader_epoch.map(|epoch| epoch.0)),
                "CURRENT-OFFSET" | "START-OFFSET" => cell(row.offset),
                "LOG-END-OFFSET" => cell(row.end),
                "LAG" | "OFFSET-LAG" => cell(row.lag),
                "LAG-SECONDS" => lag.seconds(&row.tp),
                "CONSUMER-ID" => cell(row.member.map(|member| &member.member_id)),
                "HOST" => cell(row.member.map(|member| &member.host)),
                "CLIENT-ID" => cell(row.member.map(|member| &member.client_id)),
                _ => self.group_cell(group, name),
            });
        }
        table
    }

    pub(super) fn members_table(&self, group: &Group) -> Table {
        let mut table = self.table(|layout| layout.members);
        let members = &group.common.members;
        // Kafka's tool shows that column only if there are static members.
        if members.iter().all(|it| it.group_instance_id.is_none()) {
            table.hide("GROUP-INSTANCE-ID");
        }
        for (index, member) in members.iter().enumerate() {
            let instance = group.streams.as_ref().and_then(|it| it.members.get(index));
            table.row_by_name(|name| match name {
                "CONSUMER-ID" | "MEMBER" => member.member_id.clone(),
                "GROUP-INSTANCE-ID" => cell(member.group_instance_id.as_ref()),
                "HOST" => member.host.clone(),
                "CLIENT-ID" => member.client_id.clone(),
                "#PARTITIONS" => member.assignment.len().to_string(),
                "CURRENT-EPOCH" | "MEMBER-EPOCH" => cell(member.member_epoch),
                "CURRENT-ASSIGNMENT" | "ASSIGNMENT" => assigned(&member.assignment),
                "TARGET-ASSIGNMENT" => cell(member.target_assignment.as_ref().map(assigned)),
                "PROCESS" => cell(instance.map(|it| &it.process_id)),
                "ASSIGNMENTS" => cell(instance.map(|it| {
                    let mut tasks = streams::task_words(&it.assignment, "");
                    if self.arguments.verbose {
                        tasks.extend(streams::task_words(&it.target_assignment, "TARGET-"));
                    }
                    tasks.join(" ")
                })),
                _ => self.group_cell(group, name),
            });
        }
        table
    }

    pub(super) fn state_table(&self, group: &Group) -> Table {
        let mut table = self.table(|layout| layout.state);
        table.row_by_name(|name| self.group_cell(group, name));
        table
    }

    /// Returns a cell that depends only on the group.
    fn group_cell(&self, group: &Group, name: &str) -> String {
        let Group { common, streams } = group;
        match name {
            "GROUP" => common.group_id.clone(),
            "COORDINATOR (ID)" => {
                let node = &common.coordinator;
                let gap = if streams.is_some() { " " } else { "  " };
                format!("{}:{}{gap}({})", node.host, node.port, node.id)
            }
            "ASSIGNMENT-STRATEGY" if common.partition_assignor.is_empty() => NOTHING.to_owned(),
            "ASSIGNMENT-STRATEGY" | "ASSIGNOR" => common.partition_assignor.clone(),
            "STATE" => common.state.clone(),
            "GROUP-EPOCH" => cell(common.group_epoch),
            "TARGET-ASSIGNMENT-EPOCH" | "ASSIGNMENT-EPOCH" | "TARGET-EPOCH" => {
                cell(common.target_assignment_epoch)
            }
            "TOPOLOGY-EPOCH" => cell(streams.as_ref().map(|it| it.topology_epoch)),
            "MEMBER-PROTOCOL" => self.kind.name().to_owned(),
            "#MEMBERS" => common.members.len().to_string(),
            _ => unreachable!("column {name} has no cell"),
        }
    }
}

fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| NOTHING.to_owned(), |value| value.to_string())
}
