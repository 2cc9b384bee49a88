//! Checks the records of JSON and CSV input, as far as possible before the first one is sent.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{IsTerminal as _, Seek as _, SeekFrom};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::encoding::Encoders;
use super::input::{self, Framing, InputError, Item, Items};
use super::json_splitter::JsonSplitter;
use super::values::Values;
use super::{InputFormat, NOTHING_SENT, ProduceArguments};
use crate::session::{Done, Failure, Session};
use crate::warn;
use milena_client::record_json::{JsonError, JsonRecord};
use milena_client::{ConfigResource, ConfigResourceType, KeyHash};
use milena_toolkit::csv::row::Row;
use milena_toolkit::csv::table::InvalidCsv;
use milena_toolkit::dead_letter;
use milena_toolkit::time::MILLISECONDS_MIN;
use milena_wire::model::{ErrorCode, Timestamp};
use milena_wire::record::schema_id::Part;

/// How much of a pipe is checked in advance, and for how long after its first record.
const CHECKED_BYTES_MAX: usize = 64 << 20;
const CHECK_TIME_MAX: Duration = Duration::from_secs(1);

/// The state of an import.
pub(super) struct Import<'a> {
    arguments: &'a ProduceArguments,
    session: &'a Session,
    format: InputFormat,
    values: Values<'a>,
    /// The number of partitions that the topic is known to have.
    partitions: Cell<i32>,
    has_warned: Cell<bool>,
    /// The hashes that explain the partitions of all keys so far.
    hashes: RefCell<Option<Vec<KeyHash>>>,
    has_checked_schema: Cell<bool>,
    /// The topic's `retention.ms`, if it is known and deletes records.
    retention_ms: OnceCell<Option<i64>>,
}

impl<'a> Import<'a> {
    pub(super) fn new(
        arguments: &'a ProduceArguments,
        session: &'a Session,
        format: InputFormat,
        encoders: &'a Encoders,
    ) -> Import<'a> {
        Import {
            arguments,
            session,
            format,
            values: Values {
                encoders,
                key_field: arguments.files.key_field.as_deref(),
            },
            partitions: Cell::new(1),
            has_warned: Cell::new(false),
            hashes: RefCell::new(None),
            has_checked_schema: Cell::new(false),
            retention_ms: OnceCell::new(),
        }
    }

    /// Checks all of a file, or the beginning of a pipe. Returns the records that were read from a
    /// pipe, and the source of the others.
    pub(super) async fn open(
        &self,
        mut file: File,
        bytes_max: usize,
    ) -> Result<(VecDeque<Items>, mpsc::Receiver<Items>), Failure> {
        let unreadable = |error| InputError::Io(error).to_string();
        let read = |file: &File| {
            let framing = Framing::Objects(JsonSplitter::default());
            file.try_clone()
                .map(|file| input::read_ahead(file, bytes_max, framing))
                .map_err(unreadable)
        };
        let is_regular = file.metadata().is_ok_and(|status| status.is_file());
        let position = file.stream_position().ok().filter(|_| is_regular);
        let mut source = read(&file)?;
        let mut checked = VecDeque::new();
        if let Some(position) = position {
            while let Some(items) = source.recv().await {
                self.check_all(&items).await?;
            }
            file.seek(SeekFrom::Start(position)).map_err(unreadable)?;
            source = read(&file)?;
        } else if !file.is_terminal() {
            let mut next = source.recv().await;
            let deadline = Instant::now() + CHECK_TIME_MAX;
            let mut bytes = 0;
            while let Some(items) = next.take() {
                self.check_all(&items).await?;
                let sizes = items
                    .iter()
                    .flatten()
                    .map(|it| size_of_val(it) + it.bytes.len());
                bytes += sizes.sum::<usize>();
                checked.push_back(items);
                if bytes < CHECKED_BYTES_MAX {
                    next = timeout_at(deadline, source.recv()).await.ok().flatten();
                }
            }
        }
        Ok((checked, source))
    }

    async fn check_all(&self, items: &Items) -> Done {
        for item in items
            .as_ref()
            .map_err(|error| format!("{error}. {NOTHING_SENT}"))?
        {
            let is_end_of_failed_export = item.bytes.starts_with(br#"{"error":"#)
                && matches!(
                    JsonRecord::parse(&item.bytes),
                    Err(JsonError::FailedExport(_))
                );
            // The records before it are still imported.
            if !is_end_of_failed_export {
                self.item(item, NOTHING_SENT).await?;
            }
        }
        Ok(())
    }

    /// Returns the record of a JSON object, with the partition to which it goes. An error ends with
    /// `outcome`.
    pub(super) async fn item(
        &self,
        item: &Item,
        outcome: &str,
    ) -> Result<Option<JsonRecord>, Failure> {
        let line = item.line;
        let invalid = |why: &dyn std::fmt::Display| format!("line {line}: {why}. {outcome}");
        if self.format == InputFormat::Documents {
            let record = self
                .values
                .document(&item.bytes)
                .map_err(|why| invalid(&why))?;
            return self.place(record, line, outcome).await.map(Some);
        }
        let Some(mut record) = JsonRecord::parse(&item.bytes).map_err(|why| invalid(&why))? else {
            return Ok(None);
        };
        self.values
            .encoders
            .encode_record(&mut record, &item.bytes)
            .map_err(|why| invalid(&why))?;
        self.warn_about_schema(&record, line).await;
        self.place(record, line, outcome).await.map(Some)
    }

    /// Like [`Import::item`], for a row of CSV. Also returns its line.
    pub(super) async fn row(
        &self,
        row: Result<Row<'_>, InvalidCsv>,
        outcome: &str,
    ) -> Result<(JsonRecord, u64), Failure> {
        let row = row.map_err(|error| format!("{error}. {outcome}"))?;
        let line = row.line;
        let record = self
            .values
            .row(row)
            .map_err(|why| format!("line {line}: {why}. {outcome}"))?;
        Ok((self.place(record, line, outcome).await?, line))
    }

    /// An export of decoded JSON looks like any other, but its consumers may expect a schema.
    async fn warn_about_schema(&self, record: &JsonRecord, line: u64) {
        let is_plain = record
            .value
            .as_ref()
            .is_some_and(|value| value.starts_with(b"{"))
            && record
                .headers
                .iter()
                .all(|(name, _)| name != Part::Value.id_header());
        if !is_plain || self.has_checked_schema.replace(true) {
            return;
        }
        let ProduceArguments { schemas, topic, .. } = self.arguments;
        if let Ok(Some(subject)) = schemas
            .existing_subject(self.session, topic, Part::Value)
            .await
        {
            warn(&format!(
                "line {line}: the value is sent as plain JSON; to encode it with the schema of {subject}, pass --value-schema"
            ));
        }
    }

    /// Chooses and checks the partition and the timestamp.
    async fn place(
        &self,
        mut record: JsonRecord,
        line: u64,
        outcome: &str,
    ) -> Result<JsonRecord, Failure> {
        let ProduceArguments { topic, .. } = self.arguments;
        let headers = record
            .headers
            .iter()
            .map(|(name, value)| (&**name, value.as_deref()));
        // A dead letter that returns to its topic belongs in the partition that it came from.
        let origin = dead_letter::origin(headers).filter(|origin| origin.topic == *topic);
        record.partition = origin
            .and_then(|origin| origin.partition)
            .or(record.partition);
        if self.arguments.ignore_partitions || self.arguments.partition.is_some() {
            record.partition = self.arguments.partition;
        }
        if let Some(index) = record.partition
            && !self.has_partition(index).await?
        {
            return Err(format!(
                "line {line}: topic {topic} has no partition {index}; create the topic with more partitions, or pass --ignore-partitions. {outcome}"
            )
            .into());
        }
        if let (Some(key), Some(index), None) =
            (&record.key, record.partition, self.arguments.partition)
        {
            self.warn_about_partition(key, index, line).await?;
        }
        if self.arguments.new_timestamps || self.arguments.delay.is_some() {
            record.clear_timestamp();
        }
        if let Some(time) = record.timestamp().filter(|_| !self.has_warned.get())
            && let Some(reason) = self.why_too_old(time).await
        {
            self.has_warned.set(true);
            warn(&format!("line {line}: the timestamp {} {reason}", time.0));
        }
        Ok(record)
    }

    /// A key that was edited, or a topic of another size, makes the exported partition wrong.
    async fn warn_about_partition(&self, key: &[u8], index: i32, line: u64) -> Done {
        if self.hashes.borrow().is_none() {
            // This loads the number of partitions.
            self.has_partition(i32::MAX).await?;
        }
        let mut hashes = self.hashes.borrow_mut();
        let hashes =
            hashes.get_or_insert_with(|| vec![KeyHash::Murmur2, KeyHash::Crc32, KeyHash::Fnv1a]);
        let were_explained = !hashes.is_empty();
        let count = self.partitions.get().max(1) as usize;
        hashes.retain(|hash| hash.partition(key, count) == index as usize);
        if were_explained && hashes.is_empty() {
            warn(&format!(
                "line {line}: the record stays in partition {index}, but the usual partitioners put its key elsewhere; to choose partitions by key, pass --ignore-partitions"
            ));
        }
        Ok(())
    }

    async fn why_too_old(&self, time: Timestamp) -> Option<String> {
        if time.0 < MILLISECONDS_MIN {
            return Some("is before 1974, so retention may soon delete the record; timestamps are in milliseconds".to_owned());
        }
        if self.retention_ms.get().is_none() {
            let _ = self.retention_ms.set(self.describe_retention().await);
        }
        let retention = (*self.retention_ms.get()?)?;
        (chrono::Utc::now().timestamp_millis() - time.0 > retention).then(|| {
            format!(
                "is older than the topic's retention.ms={retention}, so retention may soon delete the record; raise that, or pass --new-timestamps"
            )
        })
    }

    /// A topic that does not exist yet is assumed to get Kafka's default.
    async fn describe_retention(&self) -> Option<i64> {
        const DEFAULT_MS: i64 = 7 * 86_400_000;
        let topic = ConfigResource::new(ConfigResourceType::Topic, &self.arguments.topic);
        let entries = match self
            .session
            .admin
            .describe_configs(vec![topic])
            .await
            .ok()?
            .pop_first()?
            .1
        {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                return Some(DEFAULT_MS);
            }
            entries => entries.ok()?,
        };
        let value = |key: &str| entries.iter().find(|it| it.name == key)?.value.as_deref();
        let applies = value("cleanup.policy")?.contains("delete")
            && value("message.timestamp.type")? == "CreateTime";
        value("retention.ms")?
            .parse()
            .ok()
            .filter(|ms| applies && *ms >= 0)
    }

    /// A topic that does not exist yet will have partition 0.
    pub(super) async fn has_partition(&self, index: i32) -> Result<bool, Failure> {
        if index >= self.partitions.get() {
            let topics = vec![self.arguments.topic.clone()];
            for topic in self
                .session
                .admin
                .describe_topics(topics)
                .await?
                .into_values()
            {
                match topic {
                    Ok(topic) => self
                        .partitions
                        .set(topic.partitions.len().try_into().unwrap_or(i32::MAX)),
                    Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(index < self.partitions.get())
    }
}
