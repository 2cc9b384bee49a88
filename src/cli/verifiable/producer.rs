//! `milena verifiable-producer`: produces sequential numbers and reports the outcome of each as a
//! JSON event.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::Args;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::print_event;
use crate::printing::has_output_ended;
use crate::session::{self, Done, Failure, Session, SessionArguments};
use crate::signals::StopSignals;
use milena_client::Producer;
use milena_wire::model::Timestamp;
use milena_wire::record::ProducerRecord;

/// The arguments of `milena verifiable-producer`.
#[derive(Debug, Args)]
pub(crate) struct VerifiableProducerArguments {
    /// Topic to produce to
    #[arg(long, value_name = "NAME")]
    topic: String,
    /// Number of records to produce; -1 is unlimited
    #[arg(long, value_name = "COUNT", default_value_t = -1, allow_hyphen_values = true)]
    max_messages: i64,
    /// Approximate records per second; -1 is unlimited
    #[arg(long, value_name = "COUNT", default_value_t = -1, allow_hyphen_values = true)]
    throughput: i64,
    /// Required acknowledgements: -1 (all), 1 or 0
    #[arg(long, default_value = "-1", allow_hyphen_values = true)]
    acks: String,
    /// Timestamp of the first record in milliseconds since the Unix epoch; -1 uses the current time
    #[arg(long, value_name = "TIMESTAMP", default_value_t = -1, allow_hyphen_values = true)]
    message_create_time: i64,
    /// Prefix for each value, separated from the number by a dot
    #[arg(long, value_name = "TEXT")]
    value_prefix: Option<String>,
    /// Cycle through the keys 0 to COUNT-1
    #[arg(long, value_name = "COUNT")]
    repeating_keys: Option<u64>,
    #[command(flatten)]
    session: SessionArguments,
}

/// Runs `milena verifiable-producer`.
pub(crate) fn run(arguments: &VerifiableProducerArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        send(session, arguments).await
    })
}

impl VerifiableProducerArguments {
    /// Sends one number and prints its outcome when it is known.
    fn send(&self, producer: &Producer, number: u64, acked: &Arc<AtomicU64>) {
        let value = match &self.value_prefix {
            Some(prefix) => format!("{prefix}.{number}"),
            None => number.to_string(),
        };
        let key = self
            .repeating_keys
            .filter(|keys| *keys > 0)
            .map(|keys| (number % keys).to_string());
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
                print_event("producer_send_success", event);
            }
            Err(error) => {
                let kind = error.code().map(|code| format!("{code:?}"));
                event["exception"] = json!(kind.as_deref().unwrap_or("ClientError"));
                event["message"] = json!(error.to_string());
                print_event("producer_send_error", event);
            }
        });
    }
}

async fn send(session: &Session, arguments: &VerifiableProducerArguments) -> Done {
    let mut signals = StopSignals::listen()
        .map_err(|error| format!("cannot install signal handlers: {error}"))?;
    let settings = [("acks", &*arguments.acks), ("retries", "0")];
    // Retry only with idempotence, since a retry could otherwise duplicate a record.
    let idempotent = [("acks", &*arguments.acks)];
    let is_idempotent = matches!(&*arguments.acks, "-1" | "all");
    let producer = session.client.producer(if is_idempotent {
        &idempotent
    } else {
        &settings
    })?;
    print_event("startup_complete", json!({}));
    let acked = Arc::new(AtomicU64::new(0));
    let began = Instant::now();
    let total = u64::try_from(arguments.max_messages).unwrap_or(u64::MAX);
    let mut sent = 0;
    let mut stopped = None;
    while sent < total && !has_output_ended() {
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
            (_, status) = signals.next() => {
                stopped = Some(status);
                break;
            }
            ready = ready => ready?,
        }
        arguments.send(&producer, sent, &acked);
        sent += 1;
    }
    // The callbacks have already reported every failure.
    let _ = producer.close().await;
    let acked = acked.load(Ordering::Relaxed);
    #[allow(clippy::cast_precision_loss, reason = "a rate has a few digits")]
    let average = acked as f64 / began.elapsed().as_secs_f64().max(0.001);
    print_event("shutdown_complete", json!({}));
    print_event(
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
