//! `milena redrive`: previews or sends the letters of a dead-letter topic back to their topics.

use std::cell::Cell;
use std::num::NonZeroU32;
use std::process::ExitCode;

use clap::Args;
use serde_json::json;

use crate::consume::{Formatter, require_topic};
use crate::registry::RegistryArguments;
use crate::session::{self, Done, Failure, Session, SessionArguments};
use crate::signals::StopSignals;
use crate::terminal::Progress;
use crate::typed_values::now;
use milena_redrive::{Mode, OTHER_GROUPS, Redrive, RedriveError, Summary};
use milena_toolkit::filter::{Filter, FilterText};
use milena_wire::record::ConsumerRecord;

/// The arguments of `milena redrive`.
#[derive(Debug, Args)]
#[command(
    after_help = "Each letter is sent once, so the command can be repeated, also after it was killed. It keeps track in the topic _redrive-TOPIC."
)]
pub(super) struct RedriveArguments {
    /// Dead-letter topic of a share group, Spring Kafka, Kafka Connect or Kafka Streams
    #[arg(short, long, value_name = "NAME")]
    topic: String,
    /// Select only the letters that match, as in milena consume, such as 'time > 2h and customer.id = 4'
    #[arg(long = "where", value_name = "FILTER")]
    conditions: Option<String>,
    /// Select only the letters with this text in their key, value or headers, in any case
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Send at most this many letters per second
    #[arg(long, value_name = "COUNT")]
    rate: Option<NonZeroU32>,
    /// Send the letters. Without it, the command only counts them
    #[arg(long)]
    execute: bool,
    /// Only count the letters, which is the default
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    #[command(flatten)]
    registry: RegistryArguments,
    #[command(flatten)]
    session: SessionArguments,
}

impl From<RedriveError> for Failure {
    fn from(error: RedriveError) -> Failure {
        match error {
            RedriveError::Client(error) => error.into(),
            error => error.to_string().into(),
        }
    }
}

pub(super) fn run(arguments: &RedriveArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let text = FilterText {
            search: arguments.search.as_deref().unwrap_or_default(),
            conditions: arguments.conditions.as_deref().unwrap_or_default(),
            ..FilterText::default()
        };
        let filter = Filter::new(text, now()).map_err(|error| format!("--where: {error}"))?;
        let formatter = Formatter::for_search(session, &arguments.registry)?;
        let matches = async |record: &ConsumerRecord| {
            let readable = formatter.decode(record, true).await?;
            Ok::<_, Failure>(filter.matches(&readable.view()))
        };
        let is_filtered = arguments.search.is_some() || arguments.conditions.is_some();
        let matches = async |record: &ConsumerRecord| {
            Ok::<_, Failure>(!is_filtered || matches(record).await?)
        };
        require_topic(session, &arguments.topic).await?;
        let mode = if arguments.execute {
            Mode::Send(arguments.rate)
        } else {
            Mode::Preview
        };
        let mut run =
            Redrive::start(&session.client, &arguments.topic, mode, Box::new(now)).await?;
        let mut signals = StopSignals::listen()
            .map_err(|error| format!("cannot install signal handlers: {error}"))?;
        let stop_status = Cell::new(None);
        // The first signal lets the current round end, and the second does not.
        let stop = async {
            stop_status.set(Some(signals.next().await.1));
            signals.next().await.1
        };
        let result = tokio::select! {
            biased;
            status = stop => Err(Failure::stopped(status)),
            result = complete(&mut run, &matches, &stop_status) => result,
        };
        for note in filter.notes() {
            session.note(&format!("note: {note}"));
        }
        print(session, run.summary(), mode, result.is_ok());
        result?;
        match run.summary().failed {
            0 => Ok(()),
            failed => Err(format!("{} cannot be sent", letters(failed)).into()),
        }
    })
}

async fn complete(
    run: &mut Redrive,
    matches: &impl AsyncFn(&ConsumerRecord) -> Result<bool, Failure>,
    stop_status: &Cell<Option<u8>>,
) -> Done {
    let mut progress = Progress::new(run.summary().offsets, "letters");
    while run.step(matches).await? {
        if let Some(status) = stop_status.get() {
            run.store_outcome().await?;
            return Err(Failure::stopped(status));
        }
        let summary = run.summary();
        progress.show_with(summary.offsets_read, || {
            format!(
                "{} letters read, {} selected",
                summary.offsets_read,
                summary.total()
            )
        });
    }
    Ok(())
}

fn print(session: &Session, summary: &Summary, mode: Mode, is_complete: bool) {
    let is_preview = mode == Mode::Preview;
    let verb = if is_preview { "Would send" } else { "Sent" };
    let lines = summary
        .sent
        .iter()
        .map(|(topic, count)| format!("{verb} {} back to {topic}.", letters(*count)));
    let text = Some(Vec::from_iter(lines).join("\n")).filter(|text| !text.is_empty());
    let object = json!({
        "executed": !is_preview,
        "isComplete": is_complete,
        "letters": summary.sent,
        "sentBefore": summary.sent_before,
        "failed": summary.failed,
        "failures": summary.failures,
    });
    session.print_result(&text.unwrap_or(format!("{verb} no letters.")), &object);
    for line in summary.failures.iter().chain(&summary.notes(mode)) {
        session.note(line);
    }
    if summary.total() > 0 {
        session.note(OTHER_GROUPS);
    }
    if is_preview && is_complete && summary.total() > 0 {
        session.note("Nothing was sent. To send them, pass --execute.");
    } else if !is_preview && !is_complete {
        session.note("The run is incomplete. Repeat the command to continue without duplicates.");
    }
}

fn letters(count: u64) -> String {
    format!("{count} letter{}", if count == 1 { "" } else { "s" })
}
