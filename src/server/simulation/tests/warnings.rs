//! Captures the warnings and errors that the brokers of one simulation log.
//!
//! A simulation runs on a single thread, so a thread-local buffer separates concurrent tests.

use std::cell::RefCell;

use log::{Level, LevelFilter, Log, Metadata, Record};

thread_local! {
    static LINES: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

struct Capture;

impl Log for Capture {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.level() <= Level::Warn && LINES.with_borrow(Option::is_some)
    }

    fn log(&self, record: &Record<'_>) {
        if self.enabled(record.metadata()) {
            let line = record.args().to_string();
            LINES.with_borrow_mut(|lines| lines.get_or_insert_default().push(line));
        }
    }

    fn flush(&self) {}
}

/// Starts capturing on this thread, and discards earlier lines.
pub(super) fn capture() {
    // Another test may have installed it already.
    if log::set_logger(&Capture).is_ok() {
        log::set_max_level(LevelFilter::Warn);
    }
    LINES.set(Some(Vec::new()));
}

/// Returns the captured lines that contain `text`.
pub(super) fn containing(text: &str) -> Vec<String> {
    LINES.with_borrow(|lines| {
        lines
            .iter()
            .flatten()
            .filter(|line| line.contains(text))
            .cloned()
            .collect()
    })
}
