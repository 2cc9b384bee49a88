//! JSON fields that the records of several group types have in common.

use serde_json::{Value, json};

use milena_wire::protocol::consumer_offsets::TargetEpochValue;

pub(crate) fn target_epoch(value: TargetEpochValue) -> Value {
    let computed = ("assignmentTimestamp", unless(0, value.computed.0));
    with(json!({ "assignmentEpoch": value.epoch }), [computed])
}

/// Adds the fields that are `Some` to a JSON object.
pub(crate) fn with<const N: usize>(mut object: Value, fields: [(&str, Option<Value>); N]) -> Value {
    for (name, value) in fields {
        if let Some(value) = value {
            object[name] = value;
        }
    }
    object
}

pub(crate) fn unless(default: i64, value: impl Into<i64>) -> Option<Value> {
    let value = value.into();
    (value != default).then(|| value.into())
}
