//! `milena tables`: copies topics to Iceberg tables, and compares them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Subcommand};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use serde_json::json;
use tokio::task::LocalSet;

use crate::client_properties::properties_of;
use crate::registry::{Connection, RegistryArguments};
use crate::selection::{missing, select};
use crate::session::{self, Done, Failure, Session, SessionArguments};
use crate::signals::StopSignals;
use crate::terminal::Progress;
use milena_client::{ClientError, system_random};
use milena_net::SystemNetwork;
use milena_settings::table_columns;
use milena_tables::{Event, Lake, Mapping, Outside, SyncOptions, TableError, Verdict, Worker};
use milena_tier::Blocking;
use milena_toolkit::time::parse_duration;

/// How often a pattern is matched again, and a stopped table is tried again.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(10);
const COMMIT_INTERVAL_MAX: Duration = Duration::from_secs(3600);

/// The arguments of `milena tables`.
#[derive(Debug, Args)]
pub(super) struct TablesArguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Copy topics to Iceberg tables, with each committed record exactly once
    Sync(SyncArguments),
    /// Compare tables with their topics; the exit status is 1 if they differ
    Verify(Selection),
}

#[derive(Debug, Args)]
struct Selection {
    /// Names of topics, or regular expressions
    #[arg(value_name = "TOPIC", required = true)]
    topics: Vec<String>,
    /// A directory, or a URL with s3://, gs:// or abfss://
    #[arg(long, value_name = "LOCATION")]
    warehouse: String,
    /// Properties file with the credentials of the warehouse, and the settings of a REST catalog
    #[arg(long, value_name = "FILE", alias = "catalog-config")]
    lake_config: Option<PathBuf>,
    #[command(flatten)]
    registry: RegistryArguments,
    #[command(flatten)]
    session: SessionArguments,
}

#[derive(Debug, Args)]
struct SyncArguments {
    /// Exit when the tables have the records that the topics have now
    #[arg(long)]
    until_end: bool,
    /// Columns for JSON without a schema, such as id:long,customer.name:string; the table keeps them
    #[arg(long, value_name = "NAME:TYPE,...")]
    columns: Option<String>,
    /// Ignore schema ids, and take keys and values as they are
    #[arg(long)]
    raw: bool,
    /// How often new records become visible
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_duration)]
    commit_interval: Duration,
    /// Continue although a topic lacks the records after those in its table
    #[arg(long)]
    skip_gaps: bool,
    /// Leave compaction, snapshots and orphans to another engine
    #[arg(long)]
    no_maintenance: bool,
    /// Also commit the offsets in this group, so that lag monitors show them
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
    /// The memory for all tables, in MiB
    #[arg(long, value_name = "MIB", default_value_t = MEMORY_MIB, value_parser = clap::value_parser!(u16).range(4..))]
    memory: u16,
    #[command(flatten)]
    selection: Selection,
}

const MEMORY_MIB: u16 = 192;

pub(super) fn run(arguments: &TablesArguments) -> ExitCode {
    let (Action::Sync(SyncArguments { selection, .. }) | Action::Verify(selection)) =
        &arguments.action;
    session::run(&selection.session, &[], async |session| {
        let command = async {
            match &arguments.action {
                Action::Sync(arguments) => sync(session, arguments).await,
                Action::Verify(selection) => verify(session, selection).await,
            }
        };
        // The requests to a bucket are local tasks.
        LocalSet::new().run_until(Box::pin(command)).await
    })
}

impl Selection {
    /// With `must_match`, fails if a name or a pattern matches nothing.
    async fn find(&self, session: &Session, must_match: bool) -> Result<BTreeSet<String>, Failure> {
        let listed = session.admin.list_topics().await?.into_iter();
        let names = Vec::from_iter(
            listed
                .filter(|topic| !topic.is_internal)
                .map(|topic| topic.name),
        );
        let mut topics = BTreeSet::new();
        for text in &self.topics {
            let mut found = select(names.clone(), text)?;
            // Such as `_schemas`.
            found.retain(|name| !name.starts_with('_') || text.starts_with('_'));
            if found.is_empty() && must_match {
                return Err(missing("topic", text, &names).into());
            }
            topics.extend(found);
        }
        Ok(topics)
    }

    async fn worker(
        &self,
        session: &Session,
        memory_mib: u16,
        may_create: bool,
    ) -> Result<Worker<Connection>, String> {
        let outside = Outside {
            network: Arc::new(SystemNetwork),
            blocking: Blocking::new(|job| {
                Box::pin(async move { drop(tokio::task::spawn_blocking(job).await) })
            }),
            now: Rc::new(crate::typed_values::now),
            random: system_random(),
        };
        let properties = properties_of(self.lake_config.as_deref(), &[])?;
        let registry = self.registry.connect(session)?;
        let lake = Lake::open(&self.warehouse, &properties, outside, may_create).await;
        let worker = lake.and_then(|lake| {
            Worker::new(
                session.client.clone(),
                registry,
                lake,
                usize::from(memory_mib) << 20,
            )
        });
        worker.map_err(|error| error.to_string())
    }
}

impl SyncArguments {
    fn options(&self) -> Result<SyncOptions, String> {
        table_columns::parse(self.columns.as_deref().unwrap_or_default())
            .map_err(|error| error.0)?;
        if self.commit_interval > COMMIT_INTERVAL_MAX {
            return Err("--commit-interval can be at most 1h".to_owned());
        }
        Ok(SyncOptions {
            mapping: Mapping {
                is_raw: self.raw,
                columns: self.columns.clone(),
            },
            commit_interval: self.commit_interval,
            until_end: self.until_end,
            skips_gaps: self.skip_gaps,
            maintains: !self.no_maintenance,
            group: self.group.clone(),
        })
    }
}

/// The tables of one `milena tables sync`.
struct Run<'a> {
    session: &'a Session,
    worker: Worker<Connection>,
    options: SyncOptions,
    stop_status: Cell<Option<u8>>,
    bar: RefCell<Progress>,
    /// The offsets that each table had to read at first, and those that remain.
    backlogs: RefCell<BTreeMap<String, (u64, u64)>>,
}

async fn sync(session: &Session, arguments: &SyncArguments) -> Done {
    let selection = &arguments.selection;
    let options = arguments.options()?;
    let mut known = selection.find(session, true).await?;
    let run = Run {
        session,
        worker: selection.worker(session, arguments.memory, true).await?,
        options,
        stop_status: Cell::new(None),
        bar: RefCell::new(Progress::new(100, "percent")),
        backlogs: RefCell::default(),
    };
    let mut running =
        FuturesUnordered::from_iter(known.iter().map(|topic| run.sync(topic.clone())));
    let mut signals = StopSignals::listen()
        .map_err(|error| format!("cannot install signal handlers: {error}"))?;
    let discover = async || {
        tokio::time::sleep(DISCOVERY_INTERVAL).await;
        selection.find(session, false).await.unwrap_or_default()
    };
    let mut discovery = Box::pin(discover());
    while !running.is_empty() {
        tokio::select! {
            Some(topic) = running.next() => {
                known.remove(&topic);
            }
            // The first signal lets each table commit, and the second does not.
            (_, status) = signals.next() => if run.stop_status.replace(Some(status)).is_some() {
                return Err(Failure::stopped(status));
            } else {
                run.note("Committing the last rows. Another signal stops at once, and loses nothing.");
            },
            found = &mut discovery, if !arguments.until_end && run.stop_status.get().is_none() => {
                running.extend(found.into_iter().filter(|topic| known.insert(topic.clone())).map(|topic| run.sync(topic)));
                discovery = Box::pin(discover());
            }
        }
    }
    run.stop_status
        .get()
        .filter(|_| arguments.until_end)
        .map_or(Ok(()), |status| Err(Failure::stopped(status)))
}

impl Run<'_> {
    /// Returns the topic once its table has stopped.
    async fn sync(&self, topic: String) -> String {
        let is_announced = Cell::new(false);
        let report = |event: Event<'_>| match event {
            Event::Opened { location, .. } if !is_announced.replace(true) => {
                self.note(&format!("{topic}: the table is in {location}"))
            }
            Event::Reading { remaining } => self.show_progress(&topic, remaining),
            Event::Committed {
                rows,
                undecodable,
                lag,
                ..
            } => {
                let errors = if undecodable > 0 {
                    format!(", {undecodable} of them with a kafka_error")
                } else {
                    String::new()
                };
                let noun = if rows == 1 { "row" } else { "rows" };
                let behind = lag.map_or("unknown".to_owned(), |lag| lag.to_string());
                let json =
                    json!({"topic": topic, "rows": rows, "undecodable": undecodable, "lag": lag});
                self.bar.borrow().hide();
                self.session.print_result(
                    &format!("{topic}: committed {rows} {noun}{errors}; the lag is {behind}"),
                    &json,
                );
            }
            Event::Skipped(gap) => self.note(&format!(
                "warning: {topic}: {gap}; continuing because of --skip-gaps"
            )),
            Event::Retrying(error @ TableError::Overtaken) => {
                self.note(&format!("note: {topic}: {error}"))
            }
            Event::Retrying(error) => self.note(&format!("warning: {topic}: {error}; retrying")),
            _ => {}
        };
        let is_stopping = || self.stop_status.get().is_some();
        if let Err(error) = self
            .worker
            .sync(&topic, &self.options, &is_stopping, &report)
            .await
        {
            self.bar.borrow().hide();
            self.session
                .failed(&topic, &ClientError::Invalid(with_remedy(&error)));
        }
        topic
    }

    fn note(&self, message: &str) {
        self.bar.borrow().hide();
        self.session.note(message);
    }

    fn show_progress(&self, topic: &str, remaining: u64) {
        let mut backlogs = self.backlogs.borrow_mut();
        let (first, current) = backlogs.entry(topic.to_owned()).or_default();
        *first = remaining.max(*first);
        *current = remaining;
        let total: u64 = backlogs.values().map(|(first, _)| first).sum();
        match backlogs
            .values()
            .map(|(_, remaining)| remaining)
            .sum::<u64>()
        {
            0 => self.bar.borrow().hide(),
            left => self
                .bar
                .borrow_mut()
                .show_with(100 - left * 100 / total, || {
                    format!("{left} offsets remain")
                }),
        }
    }
}

fn with_remedy(error: &TableError) -> String {
    match error {
        TableError::Gap(_) => format!(
            "{error}; to continue with the records that the topic has, add --skip-gaps, or else drop the table"
        ),
        TableError::Schema(_) => {
            format!("{error}; check --registry, or add --raw to take such records as they are")
        }
        _ => error.to_string(),
    }
}

async fn verify(session: &Session, selection: &Selection) -> Done {
    let worker = selection
        .worker(session, MEMORY_MIB, false)
        .await
        .map_err(Failure::undecided)?;
    let mut unknown = Vec::new();
    let topics = selection.find(session, true).await.map_err(|failure| {
        if failure.is_unreachable() {
            failure
        } else {
            failure.with_status(session::UNDECIDED)
        }
    });
    for topic in topics? {
        let verdict = match worker.verify(&topic).await {
            Ok(verdict) => verdict,
            Err(error) => {
                unknown.push(format!("{topic} was not compared: {error}"));
                continue;
            }
        };
        let Verdict {
            equal,
            differences,
            only_in_table,
            lag,
            examples,
            ..
        } = verdict;
        let line = format!(
            "{topic}: {equal} equal, {differences} different, {only_in_table} no longer in the topic; the lag is {lag}"
        );
        let json = json!({
            "topic": topic, "equal": equal, "differences": differences, "onlyInTable": only_in_table, "lag": lag, "examples": examples,
        });
        session.print_result(&line, &json);
        for example in examples {
            session.failed(&topic, &ClientError::Invalid(example));
        }
    }
    match unknown.join("; ") {
        message if message.is_empty() => Ok(()),
        // A difference is a verdict, whatever the other tables have.
        message if session.has_failed() => Err(message.into()),
        message => Err(Failure::undecided(message)),
    }
}
