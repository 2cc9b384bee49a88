//! Colours, progress bars and confirmation prompts, none of which is ever written to a pipe or a
//! file, and the escaping of text that could control a terminal.

use std::io::{IsTerminal, Write as _};
use std::time::Duration;

use anstyle::{AnsiColor, Style};
use tokio::time::Instant;

pub(super) use milena_wire::model::{escape_controls, escape_json_controls};

/// The width of a progress bar in characters.
const BAR_WIDTH: u64 = 30;
/// The redraw interval. Work that finishes sooner shows no bar.
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
const ERASE_LINE: &str = "\r\x1b[K";

/// The style of a table's header line.
pub(super) const HEADER: Style = Style::new().bold();
/// The style of the prefix of an error message.
pub(super) const ERROR: Style = AnsiColor::Red.on_default();

/// Returns `text` styled for `stream`. It stays plain if the stream is not a terminal or `NO_COLOR`
/// is set.
pub(super) fn styled(style: Style, text: &str, stream: &impl IsTerminal) -> String {
    let is_unwanted = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    if supports_escapes(stream) && !is_unwanted {
        format!("{style}{text}{style:#}")
    } else {
        text.to_owned()
    }
}

fn supports_escapes(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && std::env::var_os("TERM").is_none_or(|name| name != "dumb")
}

/// Returns whether there is a user who can answer a question.
pub(super) fn is_interactive() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Asks a yes-or-no question on standard error. Returns false without asking if there is no
/// terminal.
pub(super) fn confirm(question: &str) -> bool {
    if !is_interactive() {
        return false;
    }
    let mut answer = String::new();
    write!(std::io::stderr().lock(), "{question} [y/N] ").is_ok()
        && std::io::stdin().read_line(&mut answer).is_ok()
        && matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes")
}

/// A progress bar on standard error, erased on drop.
pub(super) struct Progress {
    total: u64,
    /// The plural noun for the items counted.
    unit: &'static str,
    /// The time of the next redraw, or `None` without a terminal.
    due: Option<Instant>,
}

impl Progress {
    pub(super) fn new(total: u64, unit: &'static str) -> Progress {
        let due = supports_escapes(&std::io::stderr()).then(|| Instant::now() + REDRAW_INTERVAL);
        Progress { total, unit, due }
    }

    /// Returns whether the bar is shown.
    pub(super) fn is_seen(&self) -> bool {
        self.due.is_some()
    }

    /// Updates the bar if a redraw is due.
    pub(super) fn show(&mut self, done: u64) {
        let total = self.total;
        let unit = self.unit;
        self.show_with(done, || format!("{done} of {total} {unit}"));
    }

    /// Like [`Progress::show`], with the given text after the bar.
    pub(super) fn show_with(&mut self, done: u64, text: impl FnOnce() -> String) {
        if self.due.is_some_and(|due| due <= Instant::now()) {
            self.due = Some(Instant::now() + REDRAW_INTERVAL);
            let filled = done.saturating_mul(BAR_WIDTH) / self.total.max(1);
            let bar: String = (0..BAR_WIDTH)
                .map(|at| if at < filled { '█' } else { '░' })
                .collect();
            // A line that wraps could not be erased.
            let size = rustix::termios::tcgetwinsize(std::io::stderr());
            let columns = size.map_or(0, |size| usize::from(size.ws_col));
            let line = format!("{bar} {}", text());
            let line: String = line
                .chars()
                .take(columns.checked_sub(1).unwrap_or(usize::MAX))
                .collect();
            self.draw(&line);
        }
    }

    /// Erases the bar so that a line can be printed.
    pub(super) fn hide(&self) {
        self.draw("");
    }

    fn draw(&self, line: &str) {
        if self.is_seen() {
            // A failure to draw the bar is harmless.
            let _ = write!(std::io::stderr().lock(), "{ERASE_LINE}{line}");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.hide();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        let text = "readers\u{1b}]0;me\u{7}\tüber\n";
        assert_eq!(escape_json_controls("\"\u{9b}\""), r#""\u009b""#);
        assert_eq!(escape_controls(text), "readers\\u{1b}]0;me\\u{7}\tüber\n");
    }
}
