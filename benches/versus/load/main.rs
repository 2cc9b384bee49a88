//! The load generator of `benches/versus`: exact loads over plain sockets, and baseline servers.
//!
//! `benches/versus/run` builds and runs it; the manual usage is `versus-load COMMAND key=value…`.
//! Every load is bounded by a count or a duration. With `gate=yes` it prints `begin` and `end`
//! around the measured section and waits for an input line after each, so that the caller can
//! sample the server's CPU time. The last output line is the result as a JSON object.

mod admin;
mod args;
mod batch;
mod classic;
mod commits;
mod consume;
mod consumer;
mod describe_all;
mod epoll;
mod failover;
mod fdatasync;
mod fetch;
mod floor;
mod gate;
mod groups_idle;
mod idempotent;
mod keyed;
mod latency;
mod many;
mod memory;
mod pool;
mod produce;
mod rebalance;
mod relay;
mod serving;
mod spread;
mod stall;
mod stats;
mod tail_latency;
mod transactions;
mod wire;

use std::error::Error;
use std::process::ExitCode;

use args::Args;

/// A fatal error, printed as one line.
type Failure = Box<dyn Error + Send + Sync>;

type Command = fn(&Args) -> Result<(), Failure>;

const COMMANDS: &[(&str, Command)] = &[
    ("create", admin::create),
    ("propagation", admin::propagation),
    ("alter", admin::alter),
    ("delete", admin::delete),
    ("fill", admin::fill),
    ("questions", describe_all::run),
    ("spread", spread::run),
    ("serving", serving::run),
    ("beside", tail_latency::run),
    ("produce", produce::run),
    ("keyed", keyed::run),
    ("consume", consume::run),
    ("latency", latency::run),
    ("ack", latency::acknowledged),
    ("failover", failover::run),
    ("moved", failover::moved),
    ("relay-latency", relay::latency),
    ("relay", relay::serve),
    ("floor", floor::serve),
    ("fdatasync", fdatasync::run),
    ("many", many::run),
    ("groups-idle", groups_idle::run),
    ("commits", commits::run),
    ("offset-wait", commits::wait),
    ("rebalance", rebalance::run),
    ("stall", stall::run),
    ("transactions-commit", transactions::commits),
    ("transactions-small", transactions::small),
    ("written", transactions::written),
    ("transactional-ids", transactions::ids),
    ("transactional-ids-known", transactions::known),
    ("start-in-memory", memory::run),
];

fn main() -> ExitCode {
    let mut words = std::env::args().skip(1);
    let name = words.next().unwrap_or_default();
    let Some((_, command)) = COMMANDS.iter().find(|(known, _)| *known == name) else {
        // `cargo bench` also runs this binary. Without a command it only prints its usage.
        let known: Vec<&str> = COMMANDS.iter().map(|(name, _)| *name).collect();
        println!(
            "versus-load COMMAND key=value…, called by benches/versus/run; commands: {}",
            known.join(" ")
        );
        return ExitCode::SUCCESS;
    };
    match Args::parse(words).and_then(|args| command(&args)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("versus-load {name}: {failure}");
            ExitCode::FAILURE
        }
    }
}
