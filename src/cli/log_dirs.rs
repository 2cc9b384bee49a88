//! `milena log-dirs`, the equivalent of `kafka-log-dirs.sh`.

use std::process::ExitCode;

use clap::Args;
use serde_json::{Value, json};

use super::session::{self, Done, Session, SessionArguments};
use super::strays::StrayArguments;
use super::table::{NOTHING, Table, bytes};
use milena_client::LogDirDescription;
use milena_wire::model::BrokerId;

/// The arguments of `milena log-dirs`.
#[derive(Debug, Args)]
pub(super) struct LogDirsArguments {
    /// Describe the log directories (default)
    #[arg(long)]
    describe: bool,
    /// Verify the stored records now, and start the repair of any damage
    #[arg(long, conflicts_with_all = ["describe", "list_strays", "remove_strays"])]
    scrub: bool,
    /// Comma-separated broker IDs to query [default: all]
    #[arg(long, value_name = "IDS", value_delimiter = ',', value_parser = crate::typed_values::list_entry::<i32>)]
    broker_list: Vec<i32>,
    /// Comma-separated topics to show or to scrub [default: all]
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = crate::typed_values::list_entry::<String>)]
    topic_list: Vec<String>,
    #[command(flatten)]
    strays: StrayArguments,
    #[command(flatten)]
    session: SessionArguments,
}

/// Runs `milena log-dirs`.
pub(super) fn run(arguments: &LogDirsArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let brokers: Vec<BrokerId> = arguments
            .broker_list
            .iter()
            .map(|id| BrokerId(*id))
            .collect();
        let brokers = Some(brokers).filter(|brokers| !brokers.is_empty());
        if arguments.scrub {
            return super::scrub::run(session, brokers, &arguments.topic_list).await;
        }
        if arguments.strays.is_selected() {
            return arguments.strays.run(session, brokers).await;
        }
        let mut found = Vec::new();
        for (broker, directories) in session.admin.describe_log_dirs(brokers).await? {
            match directories {
                Ok(directories) => found.push((broker, directories)),
                Err(error) => session.failed(format!("broker {broker}"), &error),
            }
        }
        print(session, arguments, &found)
    })
}

fn print(
    session: &Session,
    arguments: &LogDirsArguments,
    found: &[(BrokerId, Vec<LogDirDescription>)],
) -> Done {
    if session.is_json() {
        session.print_json(&arguments.json(found));
        return Ok(());
    }
    if session.is_terminal() {
        session.print_table(&arguments.table(found));
        return Ok(());
    }
    // Match Kafka's output, from which scripts take the last line.
    let ids: Vec<String> = found.iter().map(|(broker, _)| broker.to_string()).collect();
    session.print(&format!(
        "Querying brokers for log directories information\n\
         Received log directory information from brokers {}\n{}\n",
        ids.join(","),
        arguments.json(found)
    ));
    Ok(())
}

impl LogDirsArguments {
    fn is_selected(&self, topic: &str) -> bool {
        self.topic_list.is_empty() || self.topic_list.iter().any(|name| name == topic)
    }

    /// Returns the JSON of Kafka's tool, extended with the file system sizes.
    fn json(&self, found: &[(BrokerId, Vec<LogDirDescription>)]) -> Value {
        let directory = |item: &LogDirDescription| {
            let partitions = item
                .replicas
                .iter()
                .filter(|(tp, _)| self.is_selected(&tp.topic))
                .map(|(tp, replica)| {
                    json!({
                        "partition": format!("{}-{}", tp.topic, tp.partition),
                        "size": replica.size,
                        "offsetLag": replica.offset_lag,
                        "isFuture": replica.is_future,
                    })
                });
            json!({
                "logDir": item.path,
                "error": item.error.map(|error| format!("{error:?}")),
                "totalBytes": item.total_bytes,
                "usableBytes": item.usable_bytes,
                "partitions": partitions.collect::<Vec<_>>(),
            })
        };
        let brokers = found.iter().map(|(broker, directories)| {
            let directories: Vec<Value> = directories.iter().map(directory).collect();
            json!({"broker": broker.0, "logDirs": directories})
        });
        json!({"version": 1, "brokers": brokers.collect::<Vec<_>>()})
    }

    fn table(&self, found: &[(BrokerId, Vec<LogDirDescription>)]) -> Table {
        let mut table = Table::new(&[
            ("BROKER", 0),
            ("LOG-DIR", 0),
            ("PARTITION", 0),
            ("SIZE", 0),
            ("LAG", 0),
            ("STATE", 0),
        ]);
        for (broker, directories) in found {
            for directory in directories {
                let name = || (broker.to_string(), directory.path.clone());
                let nothing = || NOTHING.to_owned();
                let free = directory
                    .usable_bytes
                    .map(|free| format!("{} free", bytes(free)));
                let state = match directory.error {
                    Some(error) => format!("offline: {error:?}"),
                    None => free.unwrap_or_else(|| "online".to_owned()),
                };
                let (id, path) = name();
                table.row([id, path, nothing(), nothing(), nothing(), state]);
                for (tp, replica) in &directory.replicas {
                    if !self.is_selected(&tp.topic) {
                        continue;
                    }
                    let state = if replica.is_future {
                        "moving here"
                    } else {
                        NOTHING
                    };
                    let (id, path) = name();
                    table.row([
                        id,
                        path,
                        format!("{}-{}", tp.topic, tp.partition),
                        bytes(u64::try_from(replica.size).unwrap_or_default()),
                        replica.offset_lag.to_string(),
                        state.to_owned(),
                    ]);
                }
            }
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_use_binary_units() {
        assert_eq!(bytes(0), "0 B");
        assert_eq!(bytes(1536), "1.5 KiB");
        assert_eq!(bytes(u64::MAX), "16777215.9 TiB");
    }
}
