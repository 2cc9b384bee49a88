//! Warns about Java classes in keys that Milena accepts although it cannot load classes.
//!
//! Called by `server_config`. Keys whose class would enforce something, such as an authorizer or a topic policy, are
//! rejected by the key tables instead.

use std::sync::Arc;

use super::notice::Notice;
use super::values::StaticValues;
use milena_settings::key;
use milena_settings::keys::KeyName;

const ASSIGNORS: &str = "group.consumer.assignors";
const ASSIGNOR_PACKAGE: &str = "org.apache.kafka.coordinator.group.assignor.";

/// Keys whose classes have no effect. Their defaults cause no warning.
const IGNORED: &[KeyName] = &[
    key!("metric.reporters"),
    key!("kafka.metrics.reporters"),
    key!("group.share.assignors"),
    key!("remote.log.metadata.manager.class.name"),
];

/// Returns a warning for each ignored class, and reduces `group.consumer.assignors` to the assignors that exist.
pub(super) fn ignore(values: &mut StaticValues) -> Vec<Notice> {
    let table = Arc::clone(values.table());
    let mut notices = Vec::new();
    let mut warn = |values: &StaticValues, key: &str, class: &str| {
        notices.extend(values.get_set(key).map(|set| {
            Notice::Warned(format!(
                "{}: {key} names {class}, which is ignored because Java classes cannot be loaded; remove it",
                set.place
            ))
        }));
    };
    for (name, key) in IGNORED
        .iter()
        .filter_map(|name| Some((*name, table.get(name)?)))
    {
        for class in values.list(name) {
            if key.default != Some(&class) {
                warn(values, key.name, &class);
            }
        }
    }
    if let (Some(key), Some(set)) = (table.get(ASSIGNORS), values.get_set(&key!(ASSIGNORS))) {
        let place = set.place.clone();
        let mut assignors = Vec::new();
        for name in values.list(key!(ASSIGNORS)) {
            match name.strip_prefix(ASSIGNOR_PACKAGE).unwrap_or(&name) {
                "uniform" | "UniformAssignor" => assignors.push("uniform"),
                "range" | "RangeAssignor" => assignors.push("range"),
                _ => warn(values, ASSIGNORS, &name),
            }
        }
        if assignors.is_empty() {
            assignors.extend(key.default);
        }
        values.set(key, assignors.join(","), place);
    }
    notices
}
