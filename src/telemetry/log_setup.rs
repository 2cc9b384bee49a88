//! The logger of the `milena` binary. It writes to standard error, with levels that can change at
//! runtime.
//!
//! Called only by `cli`, because a logger is global to the process and a library must not install
//! one. A line consists of time, level, module and message. Messages are escaped, so that untrusted
//! text cannot forge a line that starts with a timestamp.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::{self, Display};
use std::io::Write as _;
use std::panic::PanicHookInfo;
use std::sync::Arc;

use chrono::{SecondsFormat, Utc};
use env_logger::{Builder, Logger};
use log::{LevelFilter, Log, Metadata, Record};

use super::audit;
use super::log_levels::{LogLevels, logger_name};
use milena_wire::model::shown;

/// The only target whose messages may span several lines, to list the effective configuration.
const COMMAND: &str = "milena_cli";
/// The maximum characters per line, which is more than any of our own messages has.
const LINE_CHARS_MAX: usize = 10_000;

/// Installs the logger and returns its levels. They come from `directives` if given, else from
/// `RUST_LOG`, else default to `info`. The error is a message for the user.
pub fn install(directives: Option<&str>) -> Result<Arc<LogLevels>, String> {
    let environment = std::env::var("RUST_LOG").unwrap_or_default();
    let levels = match directives {
        Some(argument) => LogLevels::of_argument(argument)?,
        None => LogLevels::of_directives(&environment)?,
    };
    let levels = Arc::new(levels);
    let logger = FilteredLogger {
        levels: Arc::clone(&levels),
        lines: lines(),
    };
    log::set_boxed_logger(Box::new(logger))
        .map_err(|_| "a logger is already installed in this process".to_owned())?;
    levels.follow();
    std::panic::set_hook(Box::new(log_panic));
    Ok(levels)
}

/// Logs a panic as an ordinary error line, followed by a backtrace if `RUST_BACKTRACE` is set.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let place = panic.location().map(ToString::to_string);
    let payload = panic.payload();
    let message = payload.downcast_ref::<&str>().copied();
    let message = message.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    log::error!(
        target: "milena",
        "thread {} panicked at {}: {}",
        thread.name().unwrap_or("<unnamed>"),
        place.unwrap_or_default(),
        message.unwrap_or("no message")
    );
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        eprintln!("{backtrace}");
    }
}

/// Returns a logger that formats and writes every record, without filtering.
fn lines() -> Logger {
    Builder::new()
        .filter_level(LevelFilter::Trace)
        .format(|out, record| {
            // These lines are JSON, with their own time and escapes.
            if record.target() == audit::LOGGER {
                return writeln!(out, "{}", record.args());
            }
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

/// The message of a record, escaped and truncated.
struct Message<'a>(&'a Record<'a>);

impl Display for Message<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let message = self.0.args();
        if !self.0.target().starts_with(COMMAND) {
            return shown(message).up_to(LINE_CHARS_MAX).fmt(f);
        }
        for (place, line) in message.to_string().lines().enumerate() {
            if place > 0 {
                f.write_str("\n\t")?;
            }
            shown(line.trim_start()).up_to(LINE_CHARS_MAX).fmt(f)?;
        }
        Ok(())
    }
}

/// Filters records by the current levels and passes the rest to `env_logger`.
struct FilteredLogger {
    levels: Arc<LogLevels>,
    lines: Logger,
}

impl Log for FilteredLogger {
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
    fn only_the_cli_logs_several_lines_and_none_can_forge_a_timestamp() {
        let forged = "refused x\n2026-01-01T00:00:00.000Z ERROR all is lost\u{1b}[1m";
        assert_eq!(
            message("milena::api", forged),
            "refused x\\n2026-01-01T00:00:00.000Z ERROR all is lost\\u{1b}[1m"
        );
        assert_eq!(
            message("milena_cli::serve", "in effect:\n\ta = 1\nb = 2\r"),
            "in effect:\n\ta = 1\n\tb = 2\\r"
        );
    }
}
