//! `milena perf`: producer and consumer benchmarks with the output of Kafka's performance test
//! scripts.

mod consume;
mod produce;
mod records;
mod stats;

use std::process::ExitCode;

use clap::Subcommand;

/// The subcommands of `milena perf`.
#[derive(Debug, Subcommand)]
pub(super) enum PerfAction {
    /// Measure producer throughput and latency.
    Produce(Box<produce::PerfProduceArguments>),
    /// Measure consumer throughput.
    Consume(Box<consume::PerfConsumeArguments>),
}

/// Runs `milena perf`.
pub(super) fn run(action: &PerfAction) -> ExitCode {
    match action {
        PerfAction::Produce(arguments) => produce::run(arguments),
        PerfAction::Consume(arguments) => consume::run(arguments),
    }
}

/// Converts a counter to a float for computing rates.
#[allow(
    clippy::cast_precision_loss,
    reason = "rates are printed with only a few digits"
)]
fn real(number: u64) -> f64 {
    number as f64
}

/// Converts bytes to the MB of Kafka's tools, which are 2^20 bytes.
fn megabytes(bytes: u64) -> f64 {
    real(bytes) / f64::from(1 << 20)
}
