//! Seeded runs of several writers and their maintenance, on a store that loses requests and responses.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::catalog::Catalog;
use crate::columns::Batch;
use crate::data_file::{DataFileReader, encode};
use crate::error::{Result, TableError};
use crate::lake::{Lake, Outside};
use crate::manifest::Entry;
use crate::metadata::{MAIN, Reference, Update};
use crate::progress::{self, Position, Progress};
use crate::rows::own_columns;
use crate::stored_rows::SLICE_ROWS;
use crate::table::{Table, added};
use crate::warehouse::Warehouse;
use milena_net::SystemNetwork;
use milena_random::SplitMix64;
use milena_registry::typed::{Tape, Token};
use milena_tier::{Blocking, SeededStore, StoreFaults};
use milena_wire::model::Timestamp;

const HOUR_MS: i64 = 3_600_000;

struct Site {
    store: SeededStore,
    now: Rc<Cell<i64>>,
    lake: Lake,
}

impl Site {
    fn new(seed: u64) -> Site {
        let store = SeededStore::new(seed);
        let now = Rc::new(Cell::new(1_800_000_000_000));
        let clock = Rc::clone(&now);
        let step = AtomicU64::new(0);
        let outside = Outside {
            network: Arc::new(SystemNetwork),
            blocking: Blocking::inline(),
            now: Rc::new(move || Timestamp(clock.get())),
            random: Arc::new(move || {
                (u128::from(SplitMix64::value_at(
                    seed,
                    step.fetch_add(1, Ordering::Relaxed),
                )) << 64)
                    .to_be_bytes()
            }),
        };
        let warehouse = Warehouse::new(Arc::new(store.clone()), "s3://lake");
        Site {
            store,
            now,
            lake: Lake {
                warehouse,
                catalog: Catalog::Warehouse,
                outside,
            },
        }
    }

    async fn table(&self) -> Table<'_> {
        self.lake.table_for_writing("t").await.unwrap()
    }

    /// Appends the next `count` offsets as a new session would, and returns the end.
    async fn append(&self, count: i64) -> Result<i64> {
        let mut table = self.lake.table_for_writing("t").await?;
        let from = Progress::of(table.metadata())?;
        let start = from
            .partitions
            .get(&0)
            .map_or(0, |position| position.next_offset);
        let binding = table.layout.bind(&own_columns()).unwrap();
        let mut batch = Batch::new(&table.layout);
        for offset in start..start + count {
            let mut tape = Tape::default();
            tape.tokens.extend([0, offset, 0].map(Token::Integer));
            tape.tokens.resize(own_columns().len(), Token::Null);
            batch.append(&table.layout, &binding, &tape, 0);
        }
        let file = table
            .write_data(Some(0), encode(&table.layout, batch)?)
            .await?;
        let to = Progress {
            partitions: BTreeMap::from([(0, Position::at(start + count))]),
            ..Progress::default()
        };
        table.append(&[file], &from, &to).await?;
        self.now.update(|now| now + HOUR_MS);
        table.compact(1 << 20).await?;
        if !table.expired().is_empty() {
            table.remove_orphans().await?;
        }
        table.expire().await?;
        Ok(start + count)
    }

    /// Returns the offsets in the table, sorted, and the number of its files.
    async fn contents(&self) -> (Vec<i64>, usize) {
        let table = self.table().await;
        let mut urls = Vec::new();
        for manifest in table.draft().await.unwrap().manifests {
            table
                .read_manifest(&manifest, |entry| urls.push(entry.data_file.file_path))
                .await
                .unwrap();
        }
        let mut offsets = Vec::new();
        for url in &urls {
            let file =
                DataFileReader::new(url, self.lake.warehouse.get(url).await.unwrap()).unwrap();
            let mut visit = |column: crate::columns::Column| {
                offsets.extend(column.numbers);
                Ok(())
            };
            file.read_column(&table.layout.leaves[1], &mut visit)
                .unwrap();
        }
        offsets.sort_unstable();
        (offsets, urls.len())
    }
}

#[tokio::test(start_paused = true)]
async fn competing_writers_store_each_offset_once() {
    for seed in 0..3 {
        let site = Site::new(seed);
        site.store.set_faults(StoreFaults {
            delay_max: Duration::from_millis(50),
            fail_percent: 1,
            lost_response_percent: 2,
            repeat_percent: 10,
            ..StoreFaults::default()
        });
        let overtaken = Cell::new(0);
        let write = async |count| {
            for _ in 0..60 {
                match site.append(count).await {
                    Err(TableError::Overtaken) => overtaken.update(|count| count + 1),
                    Ok(_) | Err(TableError::Unavailable(_)) => {}
                    Err(error) => panic!("seed {seed}: {error}"),
                }
            }
        };
        tokio::join!(write(2), write(3), write(3));
        site.store.set_faults(StoreFaults::default());
        let end = site.append(1).await.unwrap();
        assert!(
            end > 80 && overtaken.get() > 10,
            "seed {seed} has {end} offsets"
        );
        assert_eq!(
            site.contents().await.0,
            Vec::from_iter(0..end),
            "seed {seed}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn maintenance_bounds_the_files_and_removes_only_its_own() {
    let site = Site::new(1);
    let foreign = ["t/data/other.parquet", "t/data/milena-00000000-1-1.parquet"];
    for key in foreign {
        site.lake
            .warehouse
            .put(&format!("s3://lake/{key}"), "")
            .await
            .unwrap();
    }
    for _ in 0..160 {
        site.append(1).await.unwrap();
    }
    let (offsets, files) = site.contents().await;
    assert_eq!(offsets, Vec::from_iter(0..160));
    assert!(files <= 16, "{files} files");
    assert!(site.table().await.metadata().snapshots.len() < 40);
    let objects = site.store.objects();
    assert!(foreign.iter().all(|key| objects.contains_key(*key)));
    let data_files = objects
        .keys()
        .filter(|key| key.ends_with(".parquet"))
        .count();
    assert!(
        (72..110).contains(&data_files),
        "{data_files} files remain, of which those of three days must"
    );
}

#[tokio::test(start_paused = true)]
async fn a_rollback_resumes_from_its_snapshot_unless_that_has_no_offsets() {
    let site = Site::new(1);
    site.append(1).await.unwrap();
    let snapshot_id = site.table().await.metadata().current().unwrap().snapshot_id;
    site.append(5).await.unwrap();
    let reference = Reference {
        snapshot_id,
        kind: "branch".to_owned(),
        other: Default::default(),
    };
    let mut table = site.table().await;
    assert!(
        table
            .commit(vec![Update::SetSnapshotRef {
                ref_name: MAIN,
                reference
            }])
            .await
            .unwrap()
    );
    let mut foreign = table.metadata().clone();
    foreign.snapshots[0].summary.remove(progress::KEY);
    assert!(matches!(
        Progress::of(&foreign),
        Err(TableError::Invalid(_))
    ));
    assert_eq!(site.append(2).await, Ok(3));
    assert_eq!(site.contents().await.0, [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_window_is_found_across_the_slices_of_a_row_group() {
    let site = Site::new(1);
    let boundary = SLICE_ROWS as i64;
    site.append(boundary + 10).await.unwrap();
    let window = boundary - 2..boundary + 2;
    let windows = BTreeMap::from([(0, window.clone())]);
    let rows = site.table().await.rows_in(&windows).await.unwrap();
    let offsets = Vec::from_iter(rows.iter().map(|row| row.place.1));
    assert_eq!(offsets, Vec::from_iter(window));
}

#[tokio::test(start_paused = true)]
async fn a_file_with_more_rows_than_its_manifest_is_unreadable() {
    let site = Site::new(1);
    site.append(3).await.unwrap();
    let mut table = site.table().await;
    let mut draft = table.draft().await.unwrap();
    let mut files = Vec::new();
    let keep = |entry: Entry| files.push(entry.data_file);
    let manifest = draft.manifests.remove(0);
    table.read_manifest(&manifest, keep).await.unwrap();
    files[0].record_count = 2;
    let entries = files.into_iter().map(added).collect();
    table.add_manifest(&mut draft, entries).await.unwrap();
    let progress = Progress::default();
    table
        .commit_draft(draft, "append", &progress)
        .await
        .unwrap();
    let error = table.visit_places(&mut drop).await.unwrap_err().to_string();
    assert!(error.contains("more rows than the 2 in"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn two_topics_never_share_a_table() {
    let site = Site::new(1);
    site.lake.table_for_writing("a.b").await.unwrap();
    let Err(TableError::Invalid(message)) = site.lake.table_for_writing("a_b").await else {
        panic!("the table was opened");
    };
    assert!(message.contains("belongs to the topic a.b"), "{message}");
    assert!(site.lake.warehouse.key("s3://lake/../other").is_err());
    assert!(site.lake.warehouse.key("s3://lake-2/a").is_err());
}

#[tokio::test(start_paused = true)]
async fn large_values_that_compress_well_are_read_in_small_chunks_and_not_joined() {
    const VALUE_BYTES: usize = 100_000;
    let site = Site::new(1);
    let mut table = site.table().await;
    let binding = table.layout.bind(&own_columns()).unwrap();
    let mut files = Vec::new();
    for _ in 0..16 {
        let mut batch = Batch::new(&table.layout);
        let mut tape = Tape::default();
        tape.tokens.resize(3, Token::Integer(0));
        tape.append(&[b'x'; VALUE_BYTES]);
        tape.tokens.resize(own_columns().len(), Token::Null);
        (0..20).for_each(|_| batch.append(&table.layout, &binding, &tape, 0));
        let file = table
            .write_data(Some(0), encode(&table.layout, batch).unwrap())
            .await
            .unwrap();
        let mut draft = table.draft().await.unwrap();
        table
            .add_manifest(&mut draft, vec![added(file.clone())])
            .await
            .unwrap();
        table
            .commit_draft(draft, "append", &Progress::default())
            .await
            .unwrap();
        files.push(file.file_path);
    }
    let bytes = site.lake.warehouse.get(&files[0]).await.unwrap();
    let mut largest = 0;
    let mut visit = |chunk: crate::columns::Column| {
        largest = largest.max(chunk.bytes.len());
        Ok(())
    };
    DataFileReader::new("", bytes)
        .unwrap()
        .read_column(&table.layout.leaves[3], &mut visit)
        .unwrap();
    assert_eq!(largest, 4 * VALUE_BYTES);
    // Each file has 2 MB of values, and a joined one may have 4.5 MB.
    table.compact(1_500_000).await.unwrap();
    assert_eq!(site.contents().await.1, 8);
}
