//! What only a terminal is shown: colours, and a bar that says how far a command is.
//!
//! Invariant: a pipe or a file gets none of it.

use std::io::{IsTerminal, Write as _};
use std::time::Duration;

use tokio::time::Instant;

/// Letters of a bar.
const BAR_WIDTH: u64 = 30;
/// What is done sooner has no bar, and none is drawn more often.
const DRAWN_EVERY: Duration = Duration::from_millis(200);
const ERASE_LINE: &str = "\r\x1b[K";

/// How text stands out; the numbers are those of ECMA-48.
#[derive(Debug, Clone, Copy)]
pub(super) enum Style {
    Bold = 1,
    Red = 31,
}

impl Style {
    /// The text as it is written to this stream; `NO_COLOR` keeps it plain.
    pub(super) fn of(self, text: &str, stream: &impl IsTerminal) -> String {
        let is_unwanted = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        match obeys(stream) && !is_unwanted {
            true => format!("\x1b[{}m{text}\x1b[0m", self as u8),
            false => text.to_owned(),
        }
    }
}

fn obeys(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && std::env::var_os("TERM").is_none_or(|name| name != "dumb")
}

/// A bar on standard error, which is gone when this is dropped.
pub(super) struct Progress {
    total: u64,
    /// What is counted, in the plural.
    things: &'static str,
    /// When it is drawn next; never without a terminal.
    due: Option<Instant>,
}

impl Progress {
    pub(super) fn new(total: u64, things: &'static str) -> Progress {
        let due = obeys(&std::io::stderr()).then(|| Instant::now() + DRAWN_EVERY);
        Progress { total, things, due }
    }

    /// Whether somebody sees it.
    pub(super) fn is_seen(&self) -> bool {
        self.due.is_some()
    }

    /// So many are done.
    pub(super) fn show(&mut self, done: u64) {
        if self.due.is_some_and(|due| due <= Instant::now()) {
            self.due = Some(Instant::now() + DRAWN_EVERY);
            let (total, things) = (self.total, self.things);
            let filled = done.saturating_mul(BAR_WIDTH) / total.max(1);
            let bar = (0..BAR_WIDTH).map(|at| if at < filled { '█' } else { '░' });
            let bar: String = bar.collect();
            self.draw(&format!("{bar} {done} of {total} {things}"));
        }
    }

    /// Makes room for a line.
    pub(super) fn hide(&self) {
        self.draw("");
    }

    fn draw(&self, line: &str) {
        if self.is_seen() {
            // Nobody has to see it.
            let _ = write!(std::io::stderr().lock(), "{ERASE_LINE}{line}");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.hide();
    }
}
