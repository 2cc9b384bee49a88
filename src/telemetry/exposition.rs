//! Writes metrics in the Prometheus text format and in OpenMetrics.
//!
//! Used by the scrape endpoint for values that it computes on demand. Invariants: a family without
//! samples is omitted, and label values are escaped but otherwise unchanged.

use std::fmt::{Display, Write as _};

/// An exposition format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// OpenMetrics 1.0.
    OpenMetrics,
    /// The Prometheus text format 0.0.4.
    Plain,
}

impl Format {
    /// Selects the format from a request's `Accept` header.
    pub fn accepted(accept: &str) -> Format {
        if accept.contains("application/openmetrics-text") {
            Format::OpenMetrics
        } else {
            Format::Plain
        }
    }

    /// Returns the `Content-Type` of the format.
    pub const fn content_type(self) -> &'static str {
        match self {
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Format::Plain => "text/plain; version=0.0.4; charset=utf-8",
        }
    }
}

/// The type of a metric family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A monotonic value. The sample name ends in `_total`.
    Counter,
    /// A value that can rise and fall.
    Gauge,
    /// Quantiles and a count.
    Summary,
}

/// A writer for the body of a scrape response.
#[derive(Debug)]
pub struct Exposition {
    format: Format,
    text: String,
    /// The `HELP` and `TYPE` lines of the current family, until its first sample is written.
    head: String,
    /// The sample name of the current family.
    name: String,
}

impl Exposition {
    pub fn new(format: Format) -> Exposition {
        Exposition {
            format,
            text: String::new(),
            head: String::new(),
            name: String::new(),
        }
    }

    /// Starts a family. Pass the name of a counter without `_total`.
    pub fn family(&mut self, name: &str, kind: Kind, help: &str) {
        let (suffix, kind) = match kind {
            Kind::Counter => ("_total", "counter"),
            Kind::Gauge => ("", "gauge"),
            Kind::Summary => ("", "summary"),
        };
        self.name = format!("{name}{suffix}");
        let family = match self.format {
            Format::OpenMetrics => name,
            Format::Plain => &self.name,
        };
        self.head = format!("# HELP {family} {help}.\n# TYPE {family} {kind}\n");
    }

    /// Writes a sample of the current family. `labels` is empty or comes from [`labels`].
    pub fn value(&mut self, labels: &str, value: impl Display) {
        self.suffixed("", labels, value);
    }

    /// Writes a sample whose name has a suffix, such as the `_count` of a summary.
    pub fn suffixed(&mut self, suffix: &str, labels: &str, value: impl Display) {
        self.text.push_str(&self.head);
        self.head.clear();
        for part in [&self.name, suffix, labels] {
            self.text.push_str(part);
        }
        // Writing to a `String` cannot fail.
        let _ = writeln!(self.text, " {value}");
    }

    /// Appends the output of [`Metrics::encode_text`](super::metrics::Metrics::encode_text),
    /// converted to this format.
    pub fn add(&mut self, metrics: &str) {
        let mut help = "";
        for line in metrics.lines() {
            match line.split_once(' ').map(|(_, rest)| rest) {
                _ if line == "# EOF" => {}
                Some(rest) if self.format == Format::Plain && line.starts_with('#') => {
                    if let Some(rest) = rest.strip_prefix("HELP ") {
                        help = rest;
                    } else if let Some(rest) = rest.strip_prefix("TYPE ") {
                        self.add_plain_head(help, rest);
                    }
                }
                _ => {
                    self.text.push_str(line);
                    self.text.push('\n');
                }
            }
        }
    }

    fn add_plain_head(&mut self, help: &str, of_type: &str) {
        let (name, kind) = of_type.split_once(' ').unwrap_or((of_type, "untyped"));
        let suffix = if kind == "counter" { "_total" } else { "" };
        let help = help.strip_prefix(name).unwrap_or_default();
        let _ = writeln!(self.text, "# HELP {name}{suffix}{help}");
        let _ = writeln!(self.text, "# TYPE {name}{suffix} {kind}");
    }

    /// Writes the terminator, if the format has one.
    pub fn end(&mut self) {
        if self.format == Format::OpenMetrics {
            self.text.push_str("# EOF\n");
        }
    }

    /// Takes the text written so far.
    pub fn take(&mut self) -> String {
        std::mem::take(&mut self.text)
    }
}

/// Formats a label set, such as `{topic="t",partition="0"}`.
pub fn labels(pairs: &[(&str, &str)]) -> String {
    let mut text = String::with_capacity(64);
    for (name, value) in pairs {
        text.push(if text.is_empty() { '{' } else { ',' });
        text.push_str(name);
        text.push_str("=\"");
        for character in value.chars() {
            match character {
                '\\' => text.push_str("\\\\"),
                '"' => text.push_str("\\\""),
                '\n' => text.push_str("\\n"),
                character => text.push(character),
            }
        }
        text.push('"');
    }
    text.push('}');
    text
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::metrics::Metrics;

    fn written(format: Format) -> String {
        let mut text = Exposition::new(format);
        text.family("a_counter", Kind::Counter, "It only rises");
        text.value("", 7);
        text.family("nothing", Kind::Gauge, "It has no value");
        text.family("a_summary", Kind::Summary, "Times");
        text.value(
            &labels(&[("group", "a\\b\"c\nd"), ("quantile", "0.5")]),
            0.25,
        );
        text.suffixed("_count", &labels(&[("group", "g")]), 3);
        text.end();
        text.take()
    }

    #[test]
    fn both_formats_escape_label_values() {
        expect![[r#"
            # HELP a_counter It only rises.
            # TYPE a_counter counter
            a_counter_total 7
            # HELP a_summary Times.
            # TYPE a_summary summary
            a_summary{group="a\\b\"c\nd",quantile="0.5"} 0.25
            a_summary_count{group="g"} 3
            # EOF
        "#]]
        .assert_eq(&written(Format::OpenMetrics));
        let plain = written(Format::Plain);
        assert!(plain.starts_with(
            "# HELP a_counter_total It only rises.\n# TYPE a_counter_total counter\n"
        ));
        assert!(!plain.contains("EOF"));
    }

    #[test]
    fn registry_metrics_are_converted_to_the_plain_format() {
        let metrics = Metrics::default();
        metrics.segments_deleted.inc();
        let mut text = Exposition::new(Format::Plain);
        text.add(&metrics.encode_text());
        let text = text.take();
        let expected = "# HELP milena_segments_deleted_total Segments deleted for age or size.\n\
            # TYPE milena_segments_deleted_total counter\nmilena_segments_deleted_total 1\n";
        assert!(text.contains(expected), "{text}");
        assert!(
            !text.contains("# UNIT") && !text.contains("# EOF"),
            "{text}"
        );
    }

    #[test]
    fn the_accept_header_selects_the_format() {
        let accept = "application/openmetrics-text;version=1.0.0,text/plain;q=0.5";
        assert_eq!(Format::accepted(accept), Format::OpenMetrics);
        assert_eq!(Format::accepted("*/*"), Format::Plain);
    }
}
