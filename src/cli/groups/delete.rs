//! `--delete` and `--delete-offsets` of the group commands.

use std::collections::BTreeSet;

use serde_json::json;

use super::{GroupCommand, Kind, partitions, streams};
use crate::session::Done;
use crate::table::Table;
use milena_client::ClientError;
use milena_wire::CollectTree as _;
use milena_wire::model::TopicPartition;

impl GroupCommand<'_> {
    /// Deletes the selected groups, and then the selected internal topics of those that are gone.
    pub(super) async fn delete(&self) -> Done {
        let session = self.session;
        // DeleteGroups deletes a group of any type. As in Kafka, only the command for consumer
        // groups does not check the type first.
        let (ids, groups) = if self.kind == Kind::Consumer {
            (self.ids().await?, Vec::new())
        } else {
            let groups = self.groups().await?;
            let ids = groups.iter().map(|group| group.common.group_id.clone());
            (ids.collect(), groups)
        };
        let mut topics = self.internal_topics(&groups)?;
        let mut deleted = Vec::new();
        for (id, result) in session.admin.delete_consumer_groups(ids).await? {
            match result {
                Ok(()) => deleted.push(id),
                Err(error) => session.failed(format!("group {id}"), &error),
            }
        }
        topics.retain(|id, _| deleted.contains(id));
        let are_topics_deleted = streams::delete_topics(session, &topics).await?;
        if session.is_json() {
            session.print_json(&json!({ "deleted": deleted }));
            return Ok(());
        }
        let report = |what: &str, ids: Vec<String>| {
            if !ids.is_empty() {
                let kind = self.kind.name();
                let ids = ids.join("', '");
                session.print(&format!(
                    "Deletion of {what} {kind} groups ('{ids}') was successful.\n"
                ));
            }
        };
        report("requested", deleted);
        if are_topics_deleted {
            report(
                "associated internal topics of the",
                topics.into_keys().collect(),
            );
        }
        Ok(())
    }

    /// Deletes one group's offsets for the selected topics.
    pub(super) async fn delete_offsets(&self) -> Done {
        let GroupCommand {
            session, arguments, ..
        } = self;
        let [id] = &arguments.group[..] else {
            return Err("--delete-offsets requires exactly one --group ID".into());
        };
        if arguments.topic.is_empty() && !arguments.all_topics {
            return Err(self.no_topic());
        }
        let mut inputs = BTreeSet::new();
        match self.kind {
            Kind::Consumer => {}
            Kind::Share => return self.delete_share_offsets(id).await,
            Kind::Streams => {
                let Some(group) = self.groups().await?.pop().and_then(|it| it.streams) else {
                    return Ok(());
                };
                if arguments.all_topics {
                    let sources = streams::source_topics(&group);
                    let stored = self.kind.stored_positions(&session.admin, id).await?;
                    inputs.extend(stored.into_keys().filter(|tp| sources.contains(&*tp.topic)));
                }
            }
        }
        inputs.extend(partitions(session, &arguments.topic).await?);
        self.delete_committed_offsets(id, inputs).await
    }

    async fn delete_committed_offsets(
        &self,
        id: &str,
        partitions: BTreeSet<TopicPartition>,
    ) -> Done {
        let deleted = self
            .session
            .admin
            .delete_consumer_group_offsets(id, partitions);
        let mut table = Table::new(&[("TOPIC", 15), ("PARTITION", 10), ("STATUS", 15)]);
        for (tp, result) in deleted.await? {
            let status = self.status(tp.to_string(), result);
            table.row([tp.topic.to_string(), tp.partition.to_string(), status]);
        }
        let title = format!("Request succeeded for deleting offsets from group {id}.\n");
        self.print_statuses(&title, &table);
        Ok(())
    }

    async fn delete_share_offsets(&self, id: &str) -> Done {
        let topics = &self.arguments.topic;
        if let Some(topic) = topics.iter().find(|topic| topic.contains(':')) {
            return Err(format!("--topic {topic}: a share group's offsets are deleted for whole topics; omit the partitions").into());
        }
        let topics = topics.iter().cloned().collect_tree();
        let mut table = Table::new(&[("TOPIC", 15), ("STATUS", 0)]);
        for (topic, result) in self
            .session
            .admin
            .delete_share_group_offsets(id, topics)
            .await?
        {
            let status = self.status(format!("topic {topic}"), result);
            table.row([topic, status]);
        }
        self.print_statuses("", &table);
        Ok(())
    }

    /// Returns the `STATUS` cell for a result, and reports a failure.
    fn status(&self, subject: String, result: Result<(), ClientError>) -> String {
        let Err(error) = result else {
            return "Successful".to_owned();
        };
        self.session.failed(subject, &error);
        "Error".to_owned()
    }

    fn print_statuses(&self, title: &str, table: &Table) {
        if self.session.is_json() {
            self.session.print_json(&table.json(&["PARTITION"]));
        } else {
            self.session.print(&format!("{title}\n"));
            self.session.print_table(table);
        }
    }
}
