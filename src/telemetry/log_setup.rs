//! The logger of the `milena` binary: lines on standard error, levels changeable while it runs.
//!
//! Called by `cli` only, because a logger is global to the process and a library has no business
//! choosing one. A line is: time, level, module, message. Invariant: what begins with a time is a
//! line of ours, whatever text from outside a message has in it.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::{self, Display};
use std::io::Write as _;
use std::panic::PanicHookInfo;
use std::sync::Arc;

use chrono::{SecondsFormat, Utc};
use env_logger::{Builder, Logger};
use log::{LevelFilter, Log, Metadata, Record};

use super::log_levels::{LogLevels, logger_name};
use milena_wire::model::shown;

/// The modules whose messages may have several lines: the command itself, which lists the
/// configuration in effect.
const COMMAND: &str = "milena::cli";
/// Letters of a line: more than any of ours has.
const LETTERS_MAX: usize = 10_000;

/// Installs the logger; gives the levels it follows. What to log is `directives` if given, else
/// RUST_LOG, else `info`. The error is a sentence.
pub fn install(directives: Option<&str>) -> Result<Arc<LogLevels>, String> {
    let environment = std::env::var("RUST_LOG").unwrap_or_default();
    let levels = match directives {
        Some(argument) => LogLevels::of_argument(argument)?,
        None => LogLevels::of_directives(&environment)?,
    };
    let levels = Arc::new(levels);
    let logger = Switched {
        levels: Arc::clone(&levels),
        lines: lines(),
    };
    log::set_boxed_logger(Box::new(logger))
        .map_err(|_| "a logger is already installed in this process".to_owned())?;
    levels.follow();
    std::panic::set_hook(Box::new(log_panic));
    Ok(levels)
}

/// A panic is a line like any other; where it came from is told when RUST_BACKTRACE asks for it.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let place = panic.location().map(ToString::to_string);
    let payload = panic.payload();
    let message = payload.downcast_ref::<&str>().copied();
    let message = message.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    log::error!(
        target: "milena",
        "thread {} panicked at {}: {}",
        thread.name().unwrap_or("without a name"),
        place.unwrap_or_default(),
        message.unwrap_or("no message")
    );
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        eprintln!("{backtrace}");
    }
}

/// Formats and writes, without choosing.
fn lines() -> Logger {
    Builder::new()
        .filter_level(LevelFilter::Trace)
        .format(|out, record| {
            let style = out.default_level_style(record.level());
            let now = Utc::now();
            writeln!(
                out,
                "{} {style}{:<5}{style:#} {} {}",
                now.to_rfc3339_opts(SecondsFormat::Millis, true),
                record.level(),
                logger_name(record.target()),
                Message(record)
            )
        })
        .build()
}

/// What a record says, as it may be written.
struct Message<'a>(&'a Record<'a>);

impl Display for Message<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let message = self.0.args();
        if !self.0.target().starts_with(COMMAND) {
            return shown(message).up_to(LETTERS_MAX).fmt(f);
        }
        for (place, line) in message.to_string().lines().enumerate() {
            if place > 0 {
                f.write_str("\n\t")?;
            }
            shown(line.trim_start()).up_to(LETTERS_MAX).fmt(f)?;
        }
        Ok(())
    }
}

/// Chooses by the levels in force, then leaves the line to env_logger.
struct Switched {
    levels: Arc<LogLevels>,
    lines: Logger,
}

impl Log for Switched {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.level() <= self.levels.level(metadata.target())
    }

    fn log(&self, record: &Record<'_>) {
        if self.enabled(record.metadata()) {
            self.lines.log(record);
        }
    }

    fn flush(&self) {
        self.lines.flush();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(target: &str, message: &str) -> String {
        let args = format_args!("{message}");
        let record = Record::builder().target(target).args(args).build();
        Message(&record).to_string()
    }

    #[test]
    fn only_the_command_writes_several_lines_and_begins_none_of_them_with_a_time() {
        let forged = "refused x\n2026-01-01T00:00:00.000Z ERROR all is lost\u{1b}[1m";
        assert_eq!(
            message("milena::api", forged),
            "refused x\\n2026-01-01T00:00:00.000Z ERROR all is lost\\u{1b}[1m"
        );
        assert_eq!(
            message("milena::cli::serve", "in effect:\n\ta = 1\nb = 2\r"),
            "in effect:\n\ta = 1\n\tb = 2\\r"
        );
    }
}
