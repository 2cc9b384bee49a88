//! `milena perf`: how fast a cluster takes and gives records, as Kafka's scripts for that tell it.

mod consume;
mod produce;
mod records;
mod tally;

use std::process::ExitCode;

use clap::Subcommand;

/// What is measured.
#[derive(Debug, Subcommand)]
pub(super) enum PerfAction {
    /// Send records, and tell how many were stored and how long each took.
    Produce(Box<produce::PerfProduceArguments>),
    /// Read records, and tell how many came.
    Consume(Box<consume::PerfConsumeArguments>),
}

/// Runs the command.
pub(super) fn run(action: &PerfAction) -> ExitCode {
    match action {
        PerfAction::Produce(arguments) => produce::run(arguments),
        PerfAction::Consume(arguments) => consume::run(arguments),
    }
}

/// A number as one that is divided.
#[allow(
    clippy::cast_precision_loss,
    reason = "what is printed has a few digits"
)]
fn real(number: u64) -> f64 {
    number as f64
}

/// Bytes in MB, as Kafka's tools count them.
fn megabytes(bytes: u64) -> f64 {
    real(bytes) / f64::from(1 << 20)
}
