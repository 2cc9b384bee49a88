//! `milena verifiable-producer`: numbers, one after the other, and what became of each.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::Args;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::tell;
use crate::cli::session::{self, Done, Failure, Session, SessionArguments};
use crate::cli::stops::Stops;
use milena_client::Producer;
use milena_wire::model::Timestamp;
use milena_wire::record::ProducerRecord;

/// What is sent, and how fast.
#[derive(Debug, Args)]
pub(in crate::cli) struct VerifiableProducerArguments {
    /// The topic
    #[arg(long, value_name = "NAME")]
    topic: String,
    /// How many numbers; -1 is without end
    #[arg(long, value_name = "COUNT", default_value_t = -1, allow_hyphen_values = true)]
    max_messages: i64,
    /// About how many a second; -1 is as many as there can be
    #[arg(long, value_name = "COUNT", default_value_t = -1, allow_hyphen_values = true)]
    throughput: i64,
    /// acks: -1, 1 or 0
    #[arg(long, default_value = "-1", allow_hyphen_values = true)]
    acks: String,
    /// The timestamp of the first, in milliseconds since 1970; -1 is now
    #[arg(long, value_name = "MS", default_value_t = -1, allow_hyphen_values = true)]
    message_create_time: i64,
    /// What stands before each number, with a dot
    #[arg(long, value_name = "TEXT")]
    value_prefix: Option<String>,
    /// Keys from 0 up to this, again and again
    #[arg(long, value_name = "COUNT")]
    repeating_keys: Option<u64>,
    #[command(flatten)]
    session: SessionArguments,
}

/// Runs the command.
pub(in crate::cli) fn run(arguments: &VerifiableProducerArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        send(session, arguments).await
    })
}

impl VerifiableProducerArguments {
    /// Sends a number, and tells what becomes of it.
    fn send(&self, producer: &Producer, number: u64, acked: &Arc<AtomicU64>) {
        let value = match &self.value_prefix {
            Some(prefix) => format!("{prefix}.{number}"),
            None => number.to_string(),
        };
        let key = self.repeating_keys.filter(|keys| *keys > 0);
        let key = key.map(|keys| (number % keys).to_string());
        let mut record = ProducerRecord::new(&value).key(key.as_deref());
        if self.message_create_time >= 0 {
            let offset = i64::try_from(number).unwrap_or(i64::MAX);
            let time = self.message_create_time.saturating_add(offset);
            record = record.timestamp(Timestamp(time));
        }
        let mut event = json!({"key": key, "value": value, "topic": self.topic});
        let acked = Arc::clone(acked);
        producer.send_with(&self.topic, record, move |stored| match stored {
            Ok(stored) => {
                acked.fetch_add(1, Ordering::Relaxed);
                event["partition"] = json!(stored.partition);
                event["offset"] = json!(stored.offset.0);
                tell("producer_send_success", event);
            }
            Err(error) => {
                let kind = error.code().map(|code| format!("{code:?}"));
                event["exception"] = json!(kind.as_deref().unwrap_or("ClientError"));
                event["message"] = json!(error.to_string());
                tell("producer_send_error", event);
            }
        });
    }
}

async fn send(session: &Session, arguments: &VerifiableProducerArguments) -> Done {
    let mut stops = Stops::listen().map_err(|error| format!("signals: {error}"))?;
    let settings = [("acks", &*arguments.acks), ("retries", "0")];
    // What is sent again could come twice without a producer id.
    let idempotent = [("acks", &*arguments.acks)];
    let is_idempotent = matches!(&*arguments.acks, "-1" | "all");
    let producer = session.client.producer(match is_idempotent {
        true => &idempotent,
        false => &settings,
    })?;
    tell("startup_complete", json!({}));
    let acked = Arc::new(AtomicU64::new(0));
    let began = Instant::now();
    let enough = u64::try_from(arguments.max_messages).unwrap_or(u64::MAX);
    let (mut sent, mut stopped) = (0, None);
    while sent < enough {
        let due = match u32::try_from(arguments.throughput) {
            Ok(limit @ 1..) => began + Duration::from_secs(sent) / limit,
            _ => began,
        };
        let ready = async {
            sleep_until(due).await;
            producer.ready().await
        };
        tokio::select! {
            biased;
            (_, status) = stops.next() => {
                stopped = Some(status);
                break;
            }
            ready = ready => ready?,
        }
        arguments.send(&producer, sent, &acked);
        sent += 1;
    }
    // Each failure was told.
    let _ = producer.close().await;
    let acked = acked.load(Ordering::Relaxed);
    #[allow(clippy::cast_precision_loss, reason = "a rate has a few digits")]
    let average = acked as f64 / began.elapsed().as_secs_f64().max(0.001);
    tell("shutdown_complete", json!({}));
    tell(
        "tool_data",
        json!({
            "sent": sent, "acked": acked,
            "target_throughput": arguments.throughput, "avg_throughput": average,
        }),
    );
    match stopped {
        Some(status) => Err(Failure::stopped(status)),
        None if acked < sent => Err(Failure::stopped(1)),
        None => Ok(()),
    }
}
