//! The topic keys with which a cluster writes Iceberg tables, and the broker that writes each.

use crate::image::{Image, TopicImage};
use crate::records::ResourceKind;
use milena_wire::model::BrokerId;

/// The level of `milena.metadata.version` at which all nodes know the keys.
pub(crate) const LEVEL: i16 = 7;
pub const ENABLE: &str = "milena.table.enable";
pub(crate) const COLUMNS: &str = "milena.table.columns";

/// Whether a topic key concerns its table.
pub fn is_table_key(key: &str) -> bool {
    key.starts_with("milena.table.")
}

pub fn is_true(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("true")
}

pub(crate) fn are_in_use(image: &Image) -> bool {
    let mut keys = image.configs.values().flat_map(|values| values.keys());
    keys.any(|key| is_table_key(key))
}

/// Returns the topics whose tables a broker writes: those whose first partition it leads. Two brokers
/// may both write a table during a change of leaders, because each commit is conditional.
pub fn written_by(image: &Image, broker: BrokerId) -> impl Iterator<Item = &TopicImage> {
    let enabled = image.configs.iter().filter(|(resource, values)| {
        resource.kind == ResourceKind::Topic
            && values.get(ENABLE).is_some_and(|value| is_true(value))
    });
    let topics = enabled.filter_map(|(resource, _)| image.topic(&resource.name));
    topics.map(|topic| &**topic).filter(move |topic| {
        topic
            .partition(0)
            .is_some_and(|first| first.leader == broker)
    })
}
