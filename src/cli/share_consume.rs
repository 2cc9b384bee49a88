//! `milena share-consume`, the equivalent of `kafka-console-share-consumer.sh`: prints the records
//! that it acquires as a member of a share group.
//!
//! Invariant: a record is acknowledged only after it has been flushed to standard output.

use std::io::{BufWriter, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use tokio::time::Instant;

use super::consume::{AUTO_CREATE, Formatter, FormatterArguments, is_still_open, require_topic};
use super::session::{self, Done, Failure, Session, SessionArguments};
use super::signals::{StopSignals, unless_interrupted};
use super::warn;
use milena_client::{AcknowledgeType, ClientError, ShareConsumer, ShareRecord};
use milena_wire::model::ErrorCode;

/// The group without `--group` or `group.id`, as in Kafka.
const DEFAULT_GROUP: &str = "console-share-consumer";
/// The longest poll. After each one without records, the command reports why it cannot fetch.
const POLL: Duration = Duration::from_secs(3);

/// The arguments of `milena share-consume`.
#[derive(Debug, Args)]
#[command(
    after_help = "A new group starts at the end of the topic. To start at its beginning, first run:\n  milena configs --group ID --add-config share.auto.offset.reset=earliest"
)]
pub(super) struct ShareConsumeArguments {
    /// Topic to consume
    #[arg(short, long, value_name = "NAME")]
    topic: String,
    /// Share group to join [default: console-share-consumer]
    #[arg(short, long, value_name = "ID")]
    group: Option<String>,
    /// Release the records for another delivery, instead of accepting them
    #[arg(long, conflicts_with = "reject")]
    release: bool,
    /// Reject the records, instead of accepting them
    #[arg(long)]
    reject: bool,
    /// Exit after this many records
    #[arg(short = 'n', long, value_name = "COUNT")]
    max_messages: Option<usize>,
    /// Exit if no record arrives within this many milliseconds
    #[arg(long, value_name = "MS", value_parser = crate::typed_values::milliseconds::<u64>)]
    timeout_ms: Option<u64>,
    #[command(flatten)]
    formatting: FormatterArguments,
    #[command(flatten)]
    session: SessionArguments,
}

/// Runs `milena share-consume`.
pub(super) fn run(arguments: &ShareConsumeArguments) -> ExitCode {
    session::run_consumer(&arguments.session, arguments.timeout_ms, async |session| {
        let formatter = arguments.formatting.formatter(session, false, None)?;
        if !session.has_setting(AUTO_CREATE) {
            require_topic(session, &arguments.topic).await?;
        }
        let consumer = arguments.consumer(session)?;
        consumer.subscribe([&arguments.topic]).await?;
        let mut signals = StopSignals::listen()
            .map_err(|error| format!("cannot install signal handlers: {error}"))?;
        let mut count = 0;
        let result = tokio::select! {
            biased;
            (_, status) = signals.next() => Err(Failure::stopped(status)),
            result = arguments.print_all(&consumer, &formatter, &mut count) => result,
        };
        // Closing acknowledges the printed records and releases the others.
        let closed = unless_interrupted(consumer.close()).await?;
        session.note(&format!("Processed a total of {count} messages"));
        result?;
        Ok(closed?)
    })
}

impl ShareConsumeArguments {
    fn consumer(&self, session: &Session) -> Result<ShareConsumer, Failure> {
        let mut builder = session
            .client
            .share_consumer_builder()
            .set("share.acknowledgement.mode", "explicit");
        let default = (!session.has_setting("group.id")).then_some(DEFAULT_GROUP);
        if let Some(group) = self.group.as_deref().or(default) {
            builder = builder.group_id(group);
        }
        // Records that are acquired but not printed would use up one of their deliveries.
        if let Some(count @ 1..=500) = self.max_messages {
            builder = builder
                .set("share.acquire.mode", "record_limit")
                .max_poll_records(count);
        }
        Ok(builder.build()?)
    }

    async fn print_all(
        &self,
        consumer: &ShareConsumer,
        formatter: &Formatter,
        count: &mut usize,
    ) -> Done {
        let timeout = self.timeout_ms.map(Duration::from_millis);
        let count_max = self.max_messages.unwrap_or(usize::MAX);
        let acknowledgement = match (self.release, self.reject) {
            (true, _) => AcknowledgeType::Release,
            (_, true) => AcknowledgeType::Reject,
            _ => AcknowledgeType::Accept,
        };
        while *count < count_max {
            let mut records = next_records(consumer, timeout).await?;
            records.truncate(count_max - *count);
            if records.is_empty() || !print(formatter, &records).await? {
                break;
            }
            for record in &records {
                consumer.acknowledge(record, acknowledgement)?;
            }
            *count += records.len();
        }
        Ok(())
    }
}

/// Waits for records. Returns none after the timeout, or fails if the consumer could not fetch then.
async fn next_records(
    consumer: &ShareConsumer,
    timeout: Option<Duration>,
) -> Result<Vec<ShareRecord>, Failure> {
    let began = Instant::now();
    let remaining = || timeout.map_or(Duration::MAX, |all| all.saturating_sub(began.elapsed()));
    let mut reported = None;
    loop {
        let records = consumer.poll(remaining().min(POLL)).await?;
        if !records.is_empty() {
            return Ok(records);
        }
        let problem = consumer.retried_error().as_ref().map(explain);
        if remaining().is_zero() {
            return problem.map_or(Ok(records), |problem| Err(problem.into()));
        }
        if let Some(problem) = problem.filter(|problem| reported.as_ref() != Some(problem)) {
            warn(&format!("{problem}; retrying"));
            reported = Some(problem);
        }
    }
}

fn explain(error: &ClientError) -> String {
    let advice = match error.code() {
        Some(ErrorCode::ShareSessionLimitReached) => {
            "; close other share consumers, or raise the broker's group.share.max.share.sessions"
        }
        _ => "",
    };
    format!("cannot fetch records: {error}{advice}")
}

/// Returns `false` if standard output was closed.
async fn print(formatter: &Formatter, records: &[ShareRecord]) -> Result<bool, Failure> {
    let mut output = BufWriter::with_capacity(1 << 16, std::io::stdout().lock());
    for record in records {
        let readable = formatter.decode(record, false).await?;
        if !is_still_open(formatter.write(&readable, Some(record.delivery_count), &mut output))? {
            return Ok(false);
        }
    }
    Ok(is_still_open(output.flush())?)
}
