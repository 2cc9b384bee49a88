//! The text in which Prometheus reads metrics, in either of its formats.
//!
//! For whoever shows more than its counters: `broker::monitoring`. Invariants: a family without values
//! is left out; whatever a client named stands in a label as it is, escaped.

use std::fmt::{Display, Write as _};

/// Which text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// OpenMetrics 1.0.
    OpenMetrics,
    /// The older one, 0.0.4.
    Plain,
}

impl Format {
    /// The one a client reads best, by its `Accept` header.
    pub fn accepted(accept: &str) -> Format {
        match accept.contains("application/openmetrics-text") {
            true => Format::OpenMetrics,
            false => Format::Plain,
        }
    }

    /// Its content type.
    pub const fn content_type(self) -> &'static str {
        match self {
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Format::Plain => "text/plain; version=0.0.4; charset=utf-8",
        }
    }
}

/// What the values of a family are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// They only rise. Their names end in `_total`.
    Counter,
    /// They rise and fall.
    Gauge,
    /// Quantiles, and how many there were.
    Summary,
}

/// Text that is being written.
#[derive(Debug)]
pub struct Exposition {
    format: Format,
    text: String,
    /// The lines above a family that has no value yet.
    head: String,
    /// What stands before the labels.
    name: String,
}

impl Exposition {
    /// An empty text.
    pub fn new(format: Format) -> Exposition {
        Exposition {
            format,
            text: String::new(),
            head: String::new(),
            name: String::new(),
        }
    }

    /// Begins a family; the name of a counter is given without its `_total`.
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

    /// A value of the family, behind labels made by [`labels`], or none.
    pub fn value(&mut self, labels: &str, value: impl Display) {
        self.suffixed("", labels, value);
    }

    /// The same under the family's name with something behind it: `_count` of a summary.
    pub fn suffixed(&mut self, suffix: &str, labels: &str, value: impl Display) {
        self.text.push_str(&self.head);
        self.head.clear();
        for part in [&self.name, suffix, labels] {
            self.text.push_str(part);
        }
        // Writing into a text cannot fail.
        let _ = writeln!(self.text, " {value}");
    }

    /// Adds what [`Metrics::encode_text`](super::metrics::Metrics::encode_text) gave.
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

    /// Ends the text.
    pub fn end(&mut self) {
        if self.format == Format::OpenMetrics {
            self.text.push_str("# EOF\n");
        }
    }

    /// Takes what is written so far.
    pub fn take(&mut self) -> String {
        std::mem::take(&mut self.text)
    }
}

/// Labels as they stand behind a name: `{topic="t",partition="0"}`.
pub fn labels(pairs: &[(&str, &str)]) -> String {
    let mut text = String::with_capacity(64);
    for (name, value) in pairs {
        text.push(if text.is_empty() { '{' } else { ',' });
        text.push_str(name);
        text.push_str("=\"");
        for letter in value.chars() {
            match letter {
                '\\' => text.push_str("\\\\"),
                '"' => text.push_str("\\\""),
                '\n' => text.push_str("\\n"),
                letter => text.push(letter),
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
    fn both_formats_are_written_with_what_clients_named_escaped() {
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
    fn counters_of_the_broker_are_told_in_the_plain_format_as_well() {
        let metrics = Metrics::default();
        metrics.segments_deleted.inc();
        let mut text = Exposition::new(Format::Plain);
        text.add(&metrics.encode_text());
        let text = text.take();
        let told = "# HELP milena_segments_deleted_total Segments deleted for age or size.\n\
            # TYPE milena_segments_deleted_total counter\nmilena_segments_deleted_total 1\n";
        assert!(text.contains(told), "{text}");
        assert!(
            !text.contains("# UNIT") && !text.contains("# EOF"),
            "{text}"
        );
    }

    #[test]
    fn a_client_gets_the_format_it_asks_for() {
        let accept = "application/openmetrics-text;version=1.0.0,text/plain;q=0.5";
        assert_eq!(Format::accepted(accept), Format::OpenMetrics);
        assert_eq!(Format::accepted("*/*"), Format::Plain);
    }
}
