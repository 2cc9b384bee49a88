//! Rejects the batches without registered schema ids, for the topics that require them.
//!
//! The registry's thread looks up each id once, and again after a change. Invariant: an id is
//! rejected for good only if the registry's state was current.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::registry_link::{Call, Missing, RegistryLink, SchemaUse};
use milena_metadata::TopicSettings;
use milena_metadata::topic_settings::{SchemaValidation, SubjectStrategy};
use milena_wire::CollectTree as _;
use milena_wire::record::schema_id::{Part, SchemaId};
use milena_wire::record::{
    InvalidBatch, ProducerRecord, RecordError, Scratch, ValidBatch, records,
};

/// The number of different ids in a batch, and the number after which a slice of a request ends.
pub(super) const IDS_MAX: usize = 1_000;
const TIMEOUT: Duration = Duration::from_secs(5);

/// The ids in a batch, each with the index of its first record.
pub(super) type Uses = BTreeMap<SchemaUse, i32>;
/// The same without the topic.
type Found = BTreeMap<(SchemaId, Part, SubjectStrategy), i32>;

/// The schema validation of a topic.
pub(super) struct Rules {
    topic: Arc<str>,
    parts: [(Part, SchemaValidation); 2],
}

fn invalid(index: i32, message: String) -> InvalidBatch {
    InvalidBatch::InvalidRecord {
        message: format!("record {index} of the batch was rejected: {message}"),
        record_errors: vec![RecordError { index, message }],
    }
}

impl Rules {
    pub(super) fn of(topic: &Arc<str>, settings: &TopicSettings) -> Option<Arc<Rules>> {
        settings.validates_schemas().then(|| {
            Arc::new(Rules {
                topic: Arc::clone(topic),
                parts: [
                    (Part::Key, settings.key_schema),
                    (Part::Value, settings.value_schema),
                ],
            })
        })
    }

    pub(super) fn collect(
        &self,
        batch: &ValidBatch,
        scratch: &mut Scratch,
    ) -> Result<Uses, InvalidBatch> {
        let mut found = Found::new();
        // The validation has already limited the decompressed size.
        let mut reader = records(&batch.header, &batch.bytes, usize::MAX, scratch)?;
        while let Some(record) = reader.next()? {
            let header = |name: &str| {
                let headers = record
                    .headers()
                    .filter(|header| header.key == name.as_bytes());
                headers.last()?.value
            };
            self.add(
                &mut found,
                record.offset_delta,
                (record.key, record.value),
                header,
            )?;
        }
        Ok(self.uses(found))
    }

    /// Adds the ids of a record. `header` returns the last value of a header.
    fn add<'a>(
        &self,
        found: &mut Found,
        index: i32,
        (key, value): (Option<&'a [u8]>, Option<&'a [u8]>),
        header: impl Fn(&str) -> Option<&'a [u8]>,
    ) -> Result<(), InvalidBatch> {
        for (part, rule) in self.parts {
            let Some(data) = part.select(key, value).filter(|_| rule.is_enabled) else {
                continue;
            };
            let (id, _) = SchemaId::split(header(part.id_header()), data).ok_or_else(|| {
                invalid(
                    index,
                    format!(
                        "the {0} has no schema id, which confluent.{0}.schema.validation requires",
                        part.name()
                    ),
                )
            })?;
            found.entry((id, part, rule.strategy)).or_insert(index);
        }
        if found.len() > IDS_MAX {
            return Err(invalid(
                index,
                format!("the batch has more than {IDS_MAX} different schema ids"),
            ));
        }
        Ok(())
    }

    fn uses(&self, found: Found) -> Uses {
        let complete = |((id, part, strategy), index)| {
            (
                SchemaUse {
                    id,
                    part,
                    strategy,
                    topic: Arc::clone(&self.topic),
                },
                index,
            )
        };
        found.into_iter().map(complete).collect_tree()
    }
}

/// Returns what a topic's leader would object to the schema ids of these records.
pub async fn check_records<'a>(
    registry: Option<&RegistryLink>,
    (topic, settings): (&Arc<str>, &TopicSettings),
    records: &mut dyn Iterator<Item = ProducerRecord<'a>>,
) -> Option<Rejection> {
    let rules = Rules::of(topic, settings)?;
    let mut found = Found::new();
    for (index, record) in (0..).zip(records) {
        let header = |name: &str| {
            record
                .headers
                .iter()
                .rfind(|(key, _)| *key == name)?
                .1
                .as_bytes()
        };
        let parts = (record.key.as_bytes(), record.value.as_bytes());
        if let Err(error) = rules.add(&mut found, index, parts, header) {
            return Some(Rejection::Invalid(error));
        }
    }
    check(registry, &[rules.uses(found)]).await.pop()?
}

/// Why a batch is not appended.
pub enum Rejection {
    Invalid(InvalidBatch),
    RegistryUnavailable,
}

/// Returns the ids that the registry has to look up.
pub(super) fn unconfirmed<'a>(
    registry: Option<&RegistryLink>,
    batches: &'a [Uses],
) -> impl Iterator<Item = &'a SchemaUse> {
    batches
        .iter()
        .flat_map(Uses::keys)
        .filter(move |schema| !registry.is_some_and(|it| it.is_confirmed(schema)))
}

/// Returns the verdict on each batch.
pub(super) async fn check(
    registry: Option<&RegistryLink>,
    batches: &[Uses],
) -> Vec<Option<Rejection>> {
    let uses = Vec::from_iter(
        BTreeSet::from_iter(unconfirmed(registry, batches))
            .into_iter()
            .cloned(),
    );
    let response = match registry.filter(|_| !uses.is_empty()) {
        Some(registry) => {
            registry
                .call(TIMEOUT, |reply| Call::Find(uses.clone(), reply))
                .await
        }
        None => None,
    };
    let Missing { uses, is_certain } = response.unwrap_or(Missing {
        uses,
        is_certain: false,
    });
    let missing = BTreeSet::from_iter(uses);
    let verdict = |batch: &Uses| {
        let (
            SchemaUse {
                id,
                part,
                strategy,
                topic,
            },
            index,
        ) = batch.iter().find(|(it, _)| missing.contains(it))?;
        let subject = match strategy {
            SubjectStrategy::TopicName => format!("the subject {}", part.subject(topic)),
            SubjectStrategy::TopicRecordName => format!("a subject that starts with {topic}-"),
            SubjectStrategy::RecordName => "any subject".to_owned(),
        };
        let message = match registry {
            None => {
                "the topic validates schema ids, but its leader lacks milena.registry.enable=true"
                    .to_owned()
            }
            Some(_) if is_certain => format!(
                "the schema {id} of the {} is not registered under {subject}",
                part.name()
            ),
            Some(_) => return Some(Rejection::RegistryUnavailable),
        };
        Some(Rejection::Invalid(invalid(*index, message)))
    };
    batches.iter().map(verdict).collect()
}
