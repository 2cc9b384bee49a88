//! Numbers the queued events, and writes them to the file or the logger.
//!
//! Invariant: lines that the file cannot take go to the logger, and the health check reports that.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use chrono::{DateTime, SecondsFormat};
use tokio::time::Instant;

use super::event::Entry;
use super::{AuditFile, LOGGER, Shared};
use crate::problems::Alarm;
use milena_wire::model::health::{Kind, Problem, Severity};

/// How often repetitions and dropped events are reported.
pub const SUMMARY_INTERVAL: Duration = Duration::from_secs(60);
/// The time between attempts to use a file that has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The consumer of an audit log's queue.
pub struct AuditWriter {
    shared: Arc<Shared>,
    node: i32,
    sequence: u64,
    file: Option<AuditFile>,
    alarm: Alarm,
}

impl AuditWriter {
    pub(super) fn new(shared: Arc<Shared>, node: i32, file: Option<AuditFile>) -> AuditWriter {
        let alarm = shared.problems.alarm();
        AuditWriter {
            shared,
            node,
            sequence: 0,
            file,
            alarm,
        }
    }

    /// Writes until the log is closed. Blocks.
    pub fn run(mut self) {
        // This reports an unusable file before the first event.
        self.output("");
        let mut summary_at = Instant::now() + SUMMARY_INTERVAL;
        loop {
            let mut timeout = summary_at.saturating_duration_since(Instant::now());
            if self.alarm.is_raised() {
                timeout = timeout.min(RETRY_INTERVAL);
            }
            let waited =
                self.shared
                    .changed
                    .wait_timeout_while(self.shared.queue(), timeout, |it| {
                        it.is_empty() && !it.is_closed
                    });
            drop(waited.unwrap_or_else(PoisonError::into_inner));
            let summarizes = Instant::now() >= summary_at;
            if summarizes {
                summary_at = Instant::now() + SUMMARY_INTERVAL;
            }
            if !self.write_queued(summarizes) {
                return;
            }
        }
    }

    /// Writes the queued events. Returns `false` once the log is closed.
    pub fn write_queued(&mut self, summarizes: bool) -> bool {
        let mut queue = self.shared.queue();
        let is_closed = queue.is_closed;
        let mut entries = queue.take();
        let (summaries, dropped) = if summarizes || is_closed {
            queue.summarize()
        } else {
            Default::default()
        };
        drop(queue);
        entries.extend(summaries);
        if dropped > 0 {
            log::warn!("the audit log has dropped {dropped} events within a minute");
            entries.push(Entry {
                time: (self.shared.wall)(),
                fields: r#""type":"dropped""#.to_owned(),
                head_bytes: 0,
                count: dropped,
            });
        }
        let lines: String = entries.into_iter().map(|it| self.line(&it)).collect();
        if !lines.is_empty() || self.alarm.is_raised() {
            self.output(&lines);
        }
        !is_closed
    }

    fn line(&mut self, entry: &Entry) -> String {
        self.sequence += 1;
        let time = DateTime::from_timestamp_millis(entry.time.0).unwrap_or_default();
        let time = time.to_rfc3339_opts(SecondsFormat::Millis, true);
        let count = match entry.count {
            0 => String::new(),
            count => format!(r#","count":{count}"#),
        };
        let AuditWriter { node, sequence, .. } = self;
        format!(
            "{{\"time\":\"{time}\",\"node\":{node},\"sequence\":{sequence},{}{count}}}\n",
            entry.fields
        )
    }

    fn output(&mut self, lines: &str) {
        if let Some(file) = &self.file {
            let Err(error) = file.append(lines) else {
                // An empty write also succeeds on a full disk.
                if !lines.is_empty() || file.has_room() {
                    self.alarm.clear();
                }
                return;
            };
            let message = format!(
                "the audit log goes to the server's log, because {} cannot be written: {error}",
                file.path.display()
            );
            let advice = "free space or correct the permissions there, or change milena.audit.file";
            self.alarm.raise(Problem::new(
                Severity::Warning,
                Kind::AuditLog,
                message,
                advice,
            ));
        }
        for line in lines.lines() {
            log::info!(target: LOGGER, "{line}");
        }
    }
}
