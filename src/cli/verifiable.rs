//! `milena verifiable-producer` and `verifiable-consumer`: clients for system tests that print
//! every event as JSON, like Kafka's tools of the same names.

pub(super) mod consumer;
pub(super) mod producer;

use chrono::Utc;
use serde_json::{Value, json};

/// Prints an event with its name and the current time.
fn print_event(name: &str, mut fields: Value) {
    fields["name"] = json!(name);
    fields["timestamp"] = json!(Utc::now().timestamp_millis());
    super::print_part(&format!("{fields}\n"));
}
