//! One table: its creation, its files and its commits.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde_json::{Map, json};

use crate::catalog::Loaded;
use crate::columns::Layout;
use crate::container;
use crate::data_file::Encoded;
use crate::error::{Result, TableError};
use crate::evolution::{extend, match_members};
use crate::lake::Lake;
use crate::manifest::{
    self, ADDED, Binary, DELETED, DataFile, EXISTING, Entry, Manifest, PartitionSummary,
};
use crate::metadata::{
    MAIN, Metadata, PartitionField, PartitionSpec, Properties, Reference, Snapshot, Update,
};
use crate::progress::{self, Progress};
use crate::rows::{self, own_column, own_columns};
use crate::schema::Schema;
use milena_registry::typed::{Member, Shape};

const MAPPING_VERSION: &str = "milena.mapping.version";
const TOPIC: &str = "milena.topic";
/// How often a commit is planned again after a conflict with another engine.
const ATTEMPTS_MAX: usize = 10;
/// The number of primitive columns in a table.
const COLUMNS_MAX: usize = 2_000;

pub(crate) struct Table<'a> {
    pub lake: &'a Lake,
    name: String,
    loaded: Loaded,
    pub layout: Rc<Layout>,
    /// The id of the partition spec by days, and its field.
    pub spec: (i32, PartitionField),
}

/// A snapshot that is being planned on top of the current one.
pub(crate) struct Draft {
    pub id: i64,
    pub sequence_number: i64,
    pub manifests: Vec<Manifest>,
}

/// Engines take a dot in a table's name for the end of its namespace.
pub(crate) fn name_of(topic: &str) -> String {
    topic.replace('.', "_")
}

impl Lake {
    fn new_metadata(&self, topic: &str) -> Metadata {
        let mut schema = Schema::default();
        let mut last_column_id = 0;
        extend(&mut schema.fields, &own_columns(), &mut last_column_id);
        let day = PartitionField {
            source_id: own_id(&schema.fields, "timestamp", Shape::Instant).unwrap_or_default(),
            field_id: 1000,
            name: "kafka_timestamp_day".to_owned(),
            transform: "day".to_owned(),
        };
        let hex = format!("{:032x}", u128::from_be_bytes((self.outside.random)()));
        let other = [
            ("last-partition-id", json!(day.field_id)),
            ("default-sort-order-id", json!(0)),
            ("sort-orders", json!([{"order-id": 0, "fields": []}])),
        ];
        Metadata {
            format_version: 2,
            table_uuid: [
                &hex[..8],
                &hex[8..12],
                &hex[12..16],
                &hex[16..20],
                &hex[20..],
            ]
            .join("-"),
            location: self.catalog.location(&self.warehouse, &name_of(topic)),
            last_updated_ms: (self.outside.now)().0,
            last_column_id,
            schemas: vec![schema],
            partition_specs: vec![PartitionSpec {
                spec_id: 0,
                fields: vec![day],
            }],
            properties: Properties::from([
                (MAPPING_VERSION.to_owned(), rows::VERSION.to_string()),
                (TOPIC.to_owned(), topic.to_owned()),
            ]),
            other: Map::from_iter(other.map(|(key, value)| (key.to_owned(), value))),
            ..Metadata::default()
        }
    }

    /// Returns the table of a topic, or `None` if it does not exist.
    pub(crate) async fn table(&self, topic: &str) -> Result<Option<Table<'_>>> {
        let loaded = self.catalog.load(&self.warehouse, &name_of(topic)).await?;
        loaded
            .map(|loaded| Table::new(self, topic, loaded))
            .transpose()
    }

    pub(crate) async fn table_for_writing(&self, topic: &str) -> Result<Table<'_>> {
        let name = name_of(topic);
        self.catalog.probe(&self.warehouse, &name).await?;
        if let Some(table) = self.table(topic).await? {
            return Ok(table);
        }
        let created = self
            .catalog
            .create(&self.warehouse, &name, self.new_metadata(topic))
            .await?;
        Table::new(self, topic, created.ok_or(TableError::Overtaken)?)
    }
}

/// Returns the field id of a column that every table has.
pub(crate) fn own_id(fields: &[crate::schema::Field], name: &str, shape: Shape) -> Option<i32> {
    Some(fields[match_members(fields, &[own_column(name, shape)])[0]?].id)
}

impl<'a> Table<'a> {
    fn new(lake: &'a Lake, topic: &str, loaded: Loaded) -> Result<Table<'a>> {
        let metadata = &loaded.metadata;
        let invalid = |reason: &str| {
            Err(TableError::Invalid(format!(
                "the table {} {reason}",
                metadata.location
            )))
        };
        match (
            metadata.properties.get(TOPIC),
            metadata.number(MAPPING_VERSION),
            metadata.format_version,
        ) {
            (None, ..) => {
                return invalid("was not created by Milena; use another warehouse or namespace");
            }
            (Some(other), ..) if other != topic => {
                return invalid(&format!(
                    "belongs to the topic {other}; use another warehouse or namespace"
                ));
            }
            (_, Some(rows::VERSION), 2) => {}
            _ => {
                return invalid("has a format version or a mapping that this release cannot write");
            }
        }
        lake.warehouse.key(&metadata.location)?;
        let fields = &metadata.schema()?.fields;
        let timestamp = own_id(fields, "timestamp", Shape::Instant);
        let spec = metadata
            .partition_specs
            .iter()
            .find_map(|spec| match &*spec.fields {
                [field] if field.transform == "day" && Some(field.source_id) == timestamp => {
                    Some((spec.spec_id, field.clone()))
                }
                _ => None,
            });
        let Some(spec) = spec else {
            return invalid("has lost the column kafka_timestamp, or the partitioning by its days");
        };
        let layout = Rc::new(Layout::new(fields)?);
        Ok(Table {
            lake,
            name: name_of(topic),
            loaded,
            layout,
            spec,
        })
    }

    pub(crate) fn metadata(&self) -> &Metadata {
        &self.loaded.metadata
    }

    pub(crate) fn now_ms(&self) -> i64 {
        (self.lake.outside.now)().0
    }

    fn random(&self) -> i64 {
        (u128::from_be_bytes((self.lake.outside.random)()) >> 65) as i64
    }

    fn adopt(&mut self, loaded: Loaded) -> Result<()> {
        if loaded.metadata.table_uuid != self.metadata().table_uuid {
            return Err(TableError::Overtaken);
        }
        *self = Table::new(self.lake, &self.metadata().properties[TOPIC], loaded)?;
        Ok(())
    }

    pub(crate) async fn reload(&mut self) -> Result<()> {
        let loaded = self
            .lake
            .catalog
            .load(&self.lake.warehouse, &self.name)
            .await?;
        self.adopt(loaded.ok_or(TableError::Overtaken)?)
    }

    /// Returns `false` after a conflict. The table is then reloaded.
    pub(crate) async fn commit(&mut self, updates: Vec<Update>) -> Result<bool> {
        let Lake {
            warehouse,
            catalog,
            outside,
        } = self.lake;
        match catalog
            .commit(
                warehouse,
                &self.name,
                &self.loaded,
                updates,
                (outside.now)(),
            )
            .await?
        {
            Some(loaded) => self.adopt(loaded).map(|()| true),
            None => self.reload().await.map(|()| false),
        }
    }

    /// Returns the schema and the last field id that rows with these members need, unless it is the
    /// current one.
    pub(crate) fn extended_for(&self, members: &[Member]) -> Result<Option<(Schema, i32)>> {
        let current = self.metadata().schema()?;
        let mut schema = current.clone();
        let mut last_id = self.metadata().last_column_id;
        extend(&mut schema.fields, members, &mut last_id);
        let count = Layout::new(&schema.fields)?.leaves.len();
        if count > COLUMNS_MAX {
            return Err(TableError::Schema(format!(
                "a record's schema would give the table {count} columns, but the limit is {COLUMNS_MAX}"
            )));
        }
        Ok((schema != *current).then_some((schema, last_id)))
    }

    pub(crate) async fn evolve(&mut self, members: &[Member]) -> Result<()> {
        for _ in 0..ATTEMPTS_MAX {
            let Some((mut schema, last_column_id)) = self.extended_for(members)? else {
                return Ok(());
            };
            schema.schema_id = self
                .metadata()
                .schemas
                .iter()
                .map(|schema| schema.schema_id + 1)
                .max()
                .unwrap_or(0);
            self.commit(vec![
                Update::AddSchema {
                    schema,
                    last_column_id,
                },
                Update::SetCurrentSchema { schema_id: -1 },
            ])
            .await?;
        }
        Err(contended())
    }

    /// Returns the start of the names of all files that workers write for this table.
    pub(crate) fn own_prefix(&self) -> String {
        format!(
            "milena-{}-",
            self.metadata()
                .table_uuid
                .split('-')
                .next()
                .unwrap_or_default()
        )
    }

    /// Returns a new URL, which has the time because listings lack it.
    fn new_url(&self, directory: &str, extension: &str) -> String {
        format!(
            "{}/{directory}/{}{}-{:016x}.{extension}",
            self.metadata().location,
            self.own_prefix(),
            self.now_ms(),
            self.random()
        )
    }

    pub(crate) async fn write_data(&self, day: Option<i32>, encoded: Encoded) -> Result<DataFile> {
        let file = DataFile {
            content: 0,
            file_path: self.new_url("data", "parquet"),
            file_format: "PARQUET".to_owned(),
            partition: Map::from_iter([(self.spec.1.name.clone(), json!(day))]),
            record_count: encoded.rows,
            file_size_in_bytes: encoded.bytes.len() as u64,
            metrics: encoded.metrics,
            key_metadata: None,
            split_offsets: None,
            sort_order_id: None,
        };
        self.lake
            .warehouse
            .put(&file.file_path, encoded.bytes)
            .await?;
        Ok(file)
    }

    pub(crate) async fn manifests_of(&self, snapshot: Option<&Snapshot>) -> Result<Vec<Manifest>> {
        let mut manifests = Vec::new();
        if let Some(Snapshot {
            manifest_list: url, ..
        }) = snapshot
        {
            container::read(url, &self.lake.warehouse.get(url).await?, |manifest| {
                manifests.push(manifest)
            })?;
        }
        Ok(manifests)
    }

    /// Visits the files that a manifest has not deleted, as entries for a later manifest.
    pub(crate) async fn read_manifest(
        &self,
        manifest: &Manifest,
        mut visit: impl FnMut(Entry),
    ) -> Result<()> {
        let url = &manifest.manifest_path;
        container::read(
            url,
            &self.lake.warehouse.get(url).await?,
            |mut entry: Entry| {
                if entry.status != DELETED {
                    entry.status = EXISTING;
                    entry.snapshot_id.get_or_insert(manifest.added_snapshot_id);
                    entry
                        .sequence_number
                        .get_or_insert(manifest.sequence_number);
                    entry
                        .file_sequence_number
                        .get_or_insert(manifest.sequence_number);
                    visit(entry);
                }
            },
        )
    }

    pub(crate) async fn draft(&self) -> Result<Draft> {
        let mut manifests = self.manifests_of(self.metadata().current()).await?;
        manifests.retain(|manifest| manifest.live_files() > 0);
        Ok(Draft {
            id: self.random(),
            sequence_number: self.metadata().last_sequence_number + 1,
            manifests,
        })
    }

    /// Writes a manifest, and adds it to a draft.
    pub(crate) async fn add_manifest(
        &self,
        draft: &mut Draft,
        mut entries: Vec<Entry>,
    ) -> Result<()> {
        let (spec_id, field) = &self.spec;
        for entry in &mut entries {
            entry.data_file.partition =
                Map::from_iter([(field.name.clone(), json!(entry.data_file.day()))]);
            if entry.status != EXISTING {
                entry.snapshot_id = Some(draft.id);
            }
        }
        let schema = self.metadata().schema()?;
        let properties = [
            ("schema", &*json!(schema).to_string()),
            ("schema-id", &schema.schema_id.to_string()),
            ("partition-spec", &json!([field]).to_string()),
            ("partition-spec-id", &spec_id.to_string()),
            ("format-version", "2"),
            ("content", "data"),
        ];
        let bytes = container::write(
            &manifest::entry_schema(field.field_id, &field.name),
            &properties,
            &entries,
        )?;
        let manifest = summarize(
            self.new_url("metadata", "avro"),
            bytes.len(),
            *spec_id,
            draft,
            &entries,
        );
        self.lake
            .warehouse
            .put(&manifest.manifest_path, bytes)
            .await?;
        draft.manifests.insert(0, manifest);
        Ok(())
    }

    /// Commits a draft with the offsets that its rows reach. Returns `false` after a conflict.
    pub(crate) async fn commit_draft(
        &mut self,
        draft: Draft,
        operation: &str,
        progress: &Progress,
    ) -> Result<bool> {
        let metadata = self.metadata();
        let parent = metadata.current().map(|snapshot| snapshot.snapshot_id);
        let properties = [
            ("snapshot-id", &*draft.id.to_string()),
            ("parent-snapshot-id", &json!(parent).to_string()),
            ("sequence-number", &draft.sequence_number.to_string()),
            ("format-version", "2"),
        ];
        let manifest_list = self.new_url("metadata", "avro");
        self.lake
            .warehouse
            .put(
                &manifest_list,
                container::write(&manifest::list_schema(), &properties, &draft.manifests)?,
            )
            .await?;
        let mut offsets =
            Properties::from([(progress::KEY.to_owned(), json!(progress).to_string())]);
        let mut summary = totals(&draft);
        summary.extend(offsets.clone());
        offsets.insert(
            progress::SEQUENCE_KEY.to_owned(),
            draft.sequence_number.to_string(),
        );
        summary.insert("operation".to_owned(), operation.to_owned());
        let snapshot = Snapshot {
            snapshot_id: draft.id,
            parent_snapshot_id: parent,
            sequence_number: draft.sequence_number,
            // Readers reject a history whose times decrease.
            timestamp_ms: self.now_ms().max(metadata.last_updated_ms),
            manifest_list,
            summary,
            schema_id: Some(metadata.current_schema_id),
            other: Map::new(),
        };
        let retention = metadata.refs.get(MAIN).map(|main| main.other.clone());
        let reference = Reference {
            snapshot_id: draft.id,
            kind: "branch".to_owned(),
            other: retention.unwrap_or_default(),
        };
        self.commit(vec![
            Update::AddSnapshot { snapshot },
            Update::SetSnapshotRef {
                ref_name: MAIN,
                reference,
            },
            Update::SetProperties { updates: offsets },
        ])
        .await
    }

    /// Adds the files that have the records between two positions, unless the table has them already.
    pub(crate) async fn append(
        &mut self,
        files: &[DataFile],
        from: &Progress,
        to: &Progress,
    ) -> Result<()> {
        self.reload().await?;
        for _ in 0..ATTEMPTS_MAX {
            match Progress::of(self.metadata())? {
                found if found == *to => return Ok(()),
                found if found != *from => return Err(TableError::Overtaken),
                _ => {}
            }
            let mut draft = self.draft().await?;
            if !files.is_empty() {
                self.add_manifest(&mut draft, files.iter().cloned().map(added).collect())
                    .await?;
            }
            if self.commit_draft(draft, "append", to).await? {
                return Ok(());
            }
        }
        Err(contended())
    }
}

fn contended() -> TableError {
    TableError::Unavailable(format!(
        "{ATTEMPTS_MAX} commits in a row have conflicted with those of other writers"
    ))
}

pub(crate) fn added(data_file: DataFile) -> Entry {
    Entry {
        status: ADDED,
        snapshot_id: None,
        sequence_number: None,
        file_sequence_number: None,
        data_file,
    }
}

fn summarize(
    manifest_path: String,
    length: usize,
    partition_spec_id: i32,
    draft: &Draft,
    entries: &[Entry],
) -> Manifest {
    let with = |status| entries.iter().filter(move |entry| entry.status == status);
    let files = |status| with(status).count() as u64;
    let rows = |status| with(status).map(|entry| entry.data_file.record_count).sum();
    let days = entries.iter().map(|entry| entry.data_file.day());
    let bound = |day: Option<i32>| day.map(|day| Binary(day.to_le_bytes().into()));
    let summary = PartitionSummary {
        contains_null: days.clone().any(|day| day.is_none()),
        contains_nan: Some(false),
        lower_bound: bound(days.clone().flatten().min()),
        upper_bound: bound(days.flatten().max()),
    };
    Manifest {
        manifest_path,
        manifest_length: length as u64,
        partition_spec_id,
        content: 0,
        sequence_number: draft.sequence_number,
        min_sequence_number: with(EXISTING)
            .filter_map(|entry| entry.sequence_number)
            .min()
            .unwrap_or(draft.sequence_number),
        added_snapshot_id: draft.id,
        added_files_count: files(ADDED),
        existing_files_count: files(EXISTING),
        deleted_files_count: files(DELETED),
        added_rows_count: rows(ADDED),
        existing_rows_count: rows(EXISTING),
        deleted_rows_count: rows(DELETED),
        partitions: Some(vec![summary]),
        key_metadata: None,
    }
}

fn totals(draft: &Draft) -> Properties {
    let mut totals: BTreeMap<&str, u64> = BTreeMap::new();
    for manifest in draft
        .manifests
        .iter()
        .filter(|manifest| manifest.content == 0)
    {
        let is_new = u64::from(manifest.added_snapshot_id == draft.id);
        let counts = [
            ("total-data-files", manifest.live_files()),
            (
                "total-records",
                manifest.added_rows_count + manifest.existing_rows_count,
            ),
            ("added-data-files", is_new * manifest.added_files_count),
            ("added-records", is_new * manifest.added_rows_count),
        ];
        for (key, count) in counts {
            *totals.entry(key).or_default() += count;
        }
    }
    totals
        .into_iter()
        .map(|(key, count)| (key.to_owned(), count.to_string()))
        .collect()
}
