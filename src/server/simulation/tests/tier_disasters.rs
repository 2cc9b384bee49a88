//! Scenarios in which the metadata, the disks and the object store disagree, or the store is stuck.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::cluster::{config_with, start_three};
use super::deletion_hold::{HELD, set_hold};
use super::plan::choose;
use super::reassignment::{admin, create, move_to};
use super::seeds::seeds;
use super::tier_site::{
    BROKER_SETTINGS, Files, SETTLE, Site, TOPIC_SETTINGS, partition_of, read, write,
};
use super::*;
use crate::broker::BrokerHandle;
use milena_tier::{SeededStore, StoreFaults};
use milena_wire::model::{BrokerId, ProducerEpoch, ProducerId, Timestamp};
use milena_wire::record::BatchBuilder;

fn numbers(offsets: Range<i64>) -> Vec<String> {
    offsets.map(|offset| offset.to_string()).collect()
}

/// Returns the first batch of a producer that always has the same id.
fn idempotent(value: i64, timestamp: Timestamp) -> Bytes {
    let mut builder = BatchBuilder::new().producer(ProducerId(1000), ProducerEpoch(0), 0);
    builder.append(timestamp, None, Some(value.to_string().as_bytes()), &[]);
    builder.build().unwrap()
}

#[test]
fn a_restored_disk_backup_adopts_what_was_uploaded_after_it() {
    Simulation::run(1, async |simulation| {
        let mut site = Site::new(simulation.clone()).await;
        site.write(0..20).await;
        let backup = site.back_up().await;
        for _ in 0..3 {
            site.restart().await;
        }
        site.letters()
            .append(idempotent(20, simulation.now()))
            .await
            .unwrap();
        site.write_and_upload(21..55).await;
        let epoch = partition_of(&site.broker).leader_epoch;
        site.node.kill().await;

        let site = Site::of(&simulation, &site.store, ("second", &backup), &[]).await;
        assert_eq!(read(&site.letters()).await, numbers(0..55));
        assert!(partition_of(&site.broker).leader_epoch >= epoch);
        let same_id = site
            .letters()
            .append(idempotent(55, simulation.now()))
            .await;
        assert_eq!(same_id.unwrap(), Offset(55));
        site.write_and_upload(56..70).await;
        assert_eq!(read(&site.letters()).await, numbers(0..70));
        assert_eq!(site.objects("manifests/").len(), 1);
    });
}

#[test]
fn a_restored_backup_adopts_later_uploads_after_an_outage_or_with_a_damaged_manifest() {
    for (fail_percent, is_damaged) in [(100, false), (0, true), (100, true)] {
        Simulation::run(1, async |simulation| {
            let mut site = Site::new(simulation.clone()).await;
            site.write(0..20).await;
            let backup = site.back_up().await;
            site.write_and_upload(20..55).await;
            site.node.kill().await;
            for key in site.objects("manifests/").keys().filter(|_| is_damaged) {
                site.store.tamper(key, Some(Bytes::from("rot")));
            }
            site.store.set_faults(StoreFaults {
                fail_percent,
                ..StoreFaults::default()
            });
            let site = Site::of(&simulation, &site.store, ("second", &backup), &[]).await;
            simulation.pass(SETTLE).await;
            site.store.set_faults(StoreFaults::default());
            simulation.pass(SETTLE).await;
            site.write_and_upload(55..60).await;
            assert_eq!(read(&site.letters()).await, numbers(0..60));
        });
    }
}

#[test]
fn a_restored_backup_adopts_the_uploads_whose_manifests_are_lost() {
    // The offsets at which the backup, the surviving manifest and the uploads end.
    for (backed_up, listed, uploaded) in [(5, 5, 20), (5, 10, 20), (5, 0, 20), (0, 0, 1)] {
        Simulation::run(14, async |simulation| {
            let mut site = Site::new(simulation.clone()).await;
            site.write_and_upload(0..backed_up).await;
            let backup = site.back_up().await;
            site.write_and_upload(backed_up..listed.max(backed_up))
                .await;
            let older = site.objects("manifests/");
            site.write_and_upload(listed.max(backed_up)..uploaded).await;
            site.node.kill().await;
            for key in site.objects("manifests/").keys() {
                site.store.tamper(key, None);
            }
            for (key, content) in older.into_iter().filter(|_| listed > 0) {
                site.store.tamper(&key, Some(content));
            }

            let site = Site::of(&simulation, &site.store, ("second", &backup), &[]).await;
            let first_write = site.send_once_led(uploaded.to_string()).await;
            assert_eq!(first_write, Offset(uploaded));
            site.write_and_upload(uploaded + 1..30).await;
            assert_eq!(read(&site.letters()).await, numbers(0..30));
        });
    }
}

#[test]
fn no_replica_takes_a_reissued_producer_id_for_a_duplicate() {
    Simulation::run(10, async |simulation| {
        let store = SeededStore::new(1);
        let machines = |backups: &[Files; 3]| {
            [1, 2, 3].map(|id| {
                let mut node = simulation.node(&format!("broker-{id}"));
                node.object_store = Some(Arc::new(store.clone()));
                for (path, bytes) in &backups[id - 1] {
                    node.write_file(path, bytes);
                }
                node
            })
        };
        let letters = |brokers: &[BrokerHandle]| {
            let leader = partition_of(&brokers[2]).leader.0;
            brokers[leader as usize - 1].partition("letters", 0)
        };
        let mut nodes = machines(&Default::default());
        let brokers = start_three(&mut nodes, BROKER_SETTINGS).await;
        create(&admin(&simulation), &[1, 2]).await;
        let settings = TOPIC_SETTINGS.map(|(key, value)| (key, Some(value)));
        brokers[2].alter_topic("letters", &settings).await.unwrap();
        simulation.pass(SETTLE).await;
        write(&simulation, &letters(&brokers), 0..5).await;
        let backups = nodes.each_ref().map(Node::files);
        letters(&brokers)
            .append(idempotent(5, simulation.now()))
            .await
            .unwrap();
        simulation.pass(SETTLE).await;
        for node in &mut nodes {
            node.kill().await;
        }

        let mut nodes = machines(&backups);
        let brokers = start_three(&mut nodes, BROKER_SETTINGS).await;
        simulation.pass(SETTLE).await;
        nodes[partition_of(&brokers[2]).leader.0 as usize - 1]
            .kill()
            .await;
        simulation.pass(SETTLE).await;
        let same_id = letters(&brokers)
            .append(idempotent(6, simulation.now()))
            .await;
        assert_eq!(same_id.unwrap(), Offset(6));
        assert_eq!(read(&letters(&brokers)).await, numbers(0..7));
    });
}

#[test]
fn records_written_after_a_rollback_outlast_a_tier_that_starts_beyond_them() {
    Simulation::run(11, async |simulation| {
        let mut site = Site::new(simulation.clone()).await;
        site.write_and_upload(0..5).await;
        let backup = site.back_up().await;
        site.write_and_upload(5..20).await;
        site.broker
            .alter_topic("letters", &[("retention.ms", Some("20000"))])
            .await
            .unwrap();
        site.write(20..30).await;
        simulation.pass(SETTLE / 3).await;
        assert_eq!(
            site.remote().log_start..site.remote().end,
            Offset(20)..Offset(30)
        );
        site.node.kill().await;

        site.store.set_faults(StoreFaults {
            fail_percent: 100,
            ..StoreFaults::default()
        });
        let site = Site::of(&simulation, &site.store, ("second", &backup), &[]).await;
        site.write(5..8).await;
        site.store.set_faults(StoreFaults::default());
        simulation.pass(SETTLE).await;
        assert_eq!(read(&site.letters()).await, numbers(5..8));
    });
}

#[test]
fn records_written_after_a_rollback_replace_no_upload_and_are_not_replaced() {
    Simulation::run(2, async |simulation| {
        let mut site = Site::new(simulation.clone()).await;
        site.write_and_upload(0..20).await;
        let backup = site.back_up().await;
        site.write_and_upload(20..30).await;
        site.node.kill().await;
        let uploaded = site.objects("segments/");

        site.store.set_faults(StoreFaults {
            fail_percent: 100,
            ..StoreFaults::default()
        });
        let site = Site::of(&simulation, &site.store, ("second", &backup), &[]).await;
        site.letters().send_all(vec!["new"; 15]).await.unwrap();
        site.store.set_faults(StoreFaults::default());
        simulation.pass(2 * SETTLE).await;
        assert_eq!(site.remote().end, Offset(35));
        assert!(!site.has_local_segment(20));
        let expected = [numbers(0..20), vec!["new".to_owned(); 15]].concat();
        assert_eq!(read(&site.letters()).await, expected);
        let objects = site.store.objects();
        assert!(uploaded.keys().all(|key| objects.contains_key(key)));
    });
}

#[test]
fn a_read_only_rehearsal_that_becomes_the_cluster_keeps_its_own_records() {
    Simulation::run(2, async |simulation| {
        let mut site = Site::new(simulation.clone()).await;
        site.write_and_upload(0..20).await;
        let backup = site.back_up().await;
        let read_only = [("milena.tier.read.only", "true")];
        let mut copy = Site::of(&simulation, &site.store, ("copy", &backup), &read_only).await;
        copy.letters().send_all(vec!["new"; 15]).await.unwrap();
        site.write_and_upload(20..30).await;
        simulation.pass(SETTLE).await;
        let expected = [numbers(0..20), vec!["new".to_owned(); 15]].concat();
        assert_eq!(read(&copy.letters()).await, expected);

        site.node.kill().await;
        copy.restart().await;
        simulation.pass(SETTLE).await;
        assert!(copy.remote().end == Offset(35) && !copy.has_local_segment(20));
        assert_eq!(read(&copy.letters()).await, expected);
    });
}

#[test]
fn a_damaged_or_missing_manifest_is_rebuilt() {
    for (content, restarts) in [(Some(Bytes::from("rot")), true), (None, false)] {
        Simulation::run(3, async |simulation| {
            let mut site = Site::new(simulation.clone()).await;
            site.write_and_upload(0..20).await;
            for key in site.objects("manifests/").keys() {
                site.store.tamper(key, content.clone());
            }
            if restarts {
                site.restart().await;
            }
            simulation.pass(SETTLE).await;
            assert_eq!(read(&site.letters()).await, numbers(0..20));
            site.write_and_upload(20..30).await;
            assert_eq!(read(&site.letters()).await, numbers(0..30));
        });
    }
}

#[test]
fn a_rebuilt_manifest_omits_an_upload_that_was_abandoned_before_a_rollback() {
    Simulation::run(13, async |simulation| {
        let mut site = Site::new(simulation.clone()).await;
        site.write_and_upload(0..5).await;
        let backup = site.back_up().await;
        let manifests = site.objects("manifests/");
        site.restart().await;
        site.letters().send_all(vec!["abandoned"; 3]).await.unwrap();
        simulation.pass(SETTLE).await;
        site.node.kill().await;
        // The store is as if the broker had crashed before it wrote the manifest.
        for key in site.objects("manifests/").keys() {
            site.store.tamper(key, None);
        }
        for (key, content) in manifests {
            site.store.tamper(&key, Some(content));
        }

        // The log must pass that upload before the leader can adopt it.
        site.store.set_faults(StoreFaults {
            fail_percent: 100,
            ..StoreFaults::default()
        });
        let site = Site::of(&simulation, &site.store, ("second", &backup), &[]).await;
        site.write(5..10).await;
        site.store.set_faults(StoreFaults::default());
        site.write_and_upload(10..20).await;
        for key in site.objects("manifests/").keys() {
            site.store.tamper(key, None);
        }
        simulation.pass(SETTLE).await;
        assert_eq!(read(&site.letters()).await, numbers(0..20));
    });
}

#[test]
fn a_copy_of_the_disks_changes_nothing_in_the_store() {
    for read_only in ["false", "true"] {
        Simulation::run(4, async |simulation| {
            let mut site = Site::new(simulation.clone()).await;
            site.write_and_upload(0..20).await;
            let backup = site.back_up().await;
            site.write_and_upload(20..30).await;
            let before = site.objects("topics/");
            if read_only == "true" {
                site.node.kill().await;
            }
            let settings = [("milena.tier.read.only", read_only)];
            let copy = Site::of(&simulation, &site.store, ("copy", &backup), &settings).await;
            copy.write(30..40).await;
            simulation.pass(SETTLE).await;
            assert_eq!(read(&copy.letters()).await, numbers(0..40));
            copy.broker.delete_topic("letters").await.unwrap();
            simulation.pass(10 * SETTLE).await;
            assert_eq!(site.objects("topics/"), before);
            if read_only == "true" {
                site.restart().await;
            }
            site.write_and_upload(30..35).await;
            assert_eq!(read(&site.letters()).await, numbers(0..35));
        });
    }
}

#[test]
fn a_store_that_has_lost_its_marker_is_claimed_only_on_request() {
    // Without an upload, only the node's own file shows that the store was used.
    for uploaded in [0, 10] {
        Simulation::run(5, async |simulation| {
            let mut site = Site::new(simulation.clone()).await;
            site.write(0..uploaded).await;
            simulation.pass(SETTLE).await;
            let mut backup = site.back_up().await;
            site.node.kill().await;
            if uploaded > 0 {
                backup.remove(Path::new("/data/milena-tier-store")).unwrap();
            }
            let empty = SeededStore::new(2);
            let mut unmounted = Site::of(&simulation, &empty, ("second", &backup), &[]).await;
            unmounted.write(uploaded..20).await;
            simulation.pass(SETTLE).await;
            assert!(empty.objects().is_empty() && unmounted.has_local_segment(uploaded));

            unmounted.node.kill().await;
            for key in site.objects("owner/").keys() {
                site.store.tamper(key, None);
            }
            let files = unmounted.node.files();
            let claim = [("milena.tier.claim", "true")];
            let site = Site::of(&simulation, &site.store, ("third", &files), &claim).await;
            site.write_and_upload(20..25).await;
            assert_eq!(read(&site.letters()).await, numbers(0..25));
        });
    }
}

#[test]
fn retention_frees_a_full_store() {
    Simulation::run(6, async |simulation| {
        let mut site = Site::new(simulation.clone()).await;
        site.write_and_upload(0..20).await;
        site.store.set_faults(StoreFaults {
            full: true,
            ..StoreFaults::default()
        });
        site.restart().await;
        let retention = [("retention.ms", Some("10000"))];
        site.broker
            .alter_topic("letters", &retention)
            .await
            .unwrap();
        simulation.pass(SETTLE).await;
        assert_eq!(site.objects("segments/").len(), 0);
    });
}

#[test]
fn an_idle_segment_is_uploaded_and_a_future_timestamp_keeps_nothing_on_disk() {
    Simulation::run(7, async |simulation| {
        let site = Site::new(simulation.clone()).await;
        let keep = [("local.retention.ms", Some("120000"))];
        site.broker.alter_topic("letters", &keep).await.unwrap();
        let next_year = Timestamp(simulation.now().0 + 365 * 86_400_000);
        site.letters()
            .append(idempotent(0, next_year))
            .await
            .unwrap();
        simulation.pass(SETTLE).await;
        site.write_and_upload(1..2).await;
        assert!(site.has_local_segment(0));
        simulation.pass(4 * SETTLE).await;
        assert!(!site.has_local_segment(0) && !site.has_local_segment(1));
        assert_eq!(read(&site.letters()).await, numbers(0..2));
    });
}

#[test]
fn a_tiered_topic_that_inherits_compaction_still_expires() {
    Simulation::run(8, async |simulation| {
        let mut site = Site::new(simulation.clone()).await;
        site.write_and_upload(0..20).await;
        site.node.kill().await;
        let defaults = [
            ("log.cleanup.policy", "compact"),
            ("log.retention.ms", "60000"),
        ];
        let files = site.node.files();
        let site = Site::of(&simulation, &site.store, ("second", &files), &defaults).await;
        simulation.pass(4 * SETTLE).await;
        assert_eq!(site.remote().log_start, Offset(20));
    });
}

#[test]
fn a_leader_that_lacks_records_after_the_tier_yields_to_a_replica_that_has_them() {
    Simulation::run(9, async |simulation| {
        init_logging(&simulation);
        let store = SeededStore::new(1);
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        for node in &mut nodes {
            node.object_store = Some(Arc::new(store.clone()));
        }
        let [one, two, _three] = start_three(&mut nodes, BROKER_SETTINGS).await;
        let set = async |key, value| {
            two.alter_topic("letters", &[(key, Some(value))])
                .await
                .unwrap();
        };
        create(&admin(&simulation), &[1]).await;
        simulation.pass(SETTLE).await;
        for (key, value) in TOPIC_SETTINGS {
            set(key, value).await;
        }
        write(&simulation, &one.partition("letters", 0), 0..40).await;
        simulation.pass(SETTLE).await;
        // The new replica starts at the end of the tier, and the leader has the 40 records before it.
        set("local.retention.ms", "-2").await;
        write(&simulation, &one.partition("letters", 0), 40..80).await;
        simulation.pass(SETTLE).await;
        move_to(&simulation, &admin(&simulation), &[1, 2]).await;
        simulation.pass(SETTLE).await;
        set("remote.log.delete.on.disable", "true").await;
        set("remote.storage.enable", "false").await;
        simulation.pass(SETTLE).await;

        store.set_faults(StoreFaults {
            delay_max: Duration::from_millis(500),
            ..StoreFaults::default()
        });
        set("remote.storage.enable", "true").await;
        while !partition_of(&two).remote().unwrap().has_records() {
            simulation.pass(Duration::from_millis(10)).await;
        }
        nodes[0].kill().await;
        simulation.pass(SETTLE).await;
        let tier_end = partition_of(&two).remote().unwrap().end;
        assert!(tier_end < Offset(80), "the gap was skipped");
        assert!(
            two.partition("letters", 0)
                .read(tier_end, 1000)
                .await
                .is_err()
        );

        let one = nodes[0]
            .start(config_with("broker-1", 1, BROKER_SETTINGS))
            .await
            .unwrap();
        simulation.pass(4 * SETTLE).await;
        assert_eq!(partition_of(&two).leader, BrokerId(1));
        assert_eq!(partition_of(&two).remote().unwrap().end, Offset(80));
        assert_eq!(read(&one.partition("letters", 0)).await, numbers(40..80));
    });
}

#[test]
fn disabling_tiering_releases_a_leader_whose_tier_is_gone() {
    Simulation::run(12, async |simulation| {
        let store = SeededStore::new(1);
        let mut nodes = [1, 2, 3].map(|id| simulation.node(&format!("broker-{id}")));
        for node in &mut nodes {
            node.object_store = Some(Arc::new(store.clone()));
        }
        let [one, _two, three] = start_three(&mut nodes, BROKER_SETTINGS).await;
        let set = async |settings: &[(&str, &str)]| {
            let settings: Vec<_> = settings.iter().map(|it| (it.0, Some(it.1))).collect();
            three.alter_topic("letters", &settings).await.unwrap();
            simulation.pass(4 * SETTLE).await;
        };
        create(&admin(&simulation), &[1, 2]).await;
        set(&TOPIC_SETTINGS).await;
        write(&simulation, &one.partition("letters", 0), 0..5).await;
        nodes[1].kill().await;
        simulation.pass(SETTLE).await;
        write(&simulation, &one.partition("letters", 0), 5..20).await;
        simulation.pass(SETTLE).await;
        nodes[0].kill().await;
        for key in store
            .objects()
            .keys()
            .filter(|key| key.starts_with("topics/"))
        {
            store.tamper(key, None);
        }
        let config = config_with("broker-2", 2, BROKER_SETTINGS);
        let two = nodes[1].start(config).await.unwrap();
        set(&[("unclean.leader.election.enable", "true")]).await;
        let letters = two.partition("letters", 0);
        assert_eq!(partition_of(&three).leader, BrokerId(2));
        assert!(letters.offsets().await.is_err());
        set(&[
            ("remote.storage.enable", "false"),
            ("remote.log.delete.on.disable", "true"),
        ])
        .await;
        write(&simulation, &letters, 5..10).await;
    });
}

/// A broker, a backup of its disk, and the records that it must serve.
struct Lifetime {
    site: Site,
    backup: Files,
    values: Vec<String>,
    machines: u32,
}

impl Lifetime {
    async fn write(&mut self) {
        let simulation = &self.site.simulation;
        for _ in 0..simulation.below(20) {
            let value = format!("{} on machine {}", self.values.len(), self.machines);
            let offset = self.site.letters().send(value.clone()).await.unwrap();
            assert_eq!(offset.0 as usize, self.values.len());
            self.values.push(value);
            simulation.pass(Duration::from_millis(300)).await;
        }
    }

    async fn start_backup(&mut self, settings: &[(&str, &str)]) -> Site {
        self.machines += 1;
        let host = format!("machine-{}", self.machines);
        let Site {
            simulation, store, ..
        } = &self.site;
        Site::of(simulation, store, (&host, &self.backup), settings).await
    }

    /// Replaces the broker with its backup, which may lose only what was not uploaded.
    async fn roll_back(&mut self) {
        let uploaded = self.site.remote().end;
        self.site.node.kill().await;
        let is_held = self.site.simulation.below(3) > 0;
        // Only the hold protects the uploads of a store that is late.
        self.site.store.set_faults(StoreFaults {
            fail_percent: if is_held { 100 } else { 0 },
            ..StoreFaults::default()
        });
        self.site = self.start_backup(is_held.then_some(HELD).as_slice()).await;
        if is_held {
            self.site.simulation.pass(SETTLE).await;
            assert!(self.site.letters().send("early").await.is_err());
            self.site.store.set_faults(StoreFaults::default());
        }
        self.site.simulation.pass(SETTLE).await;
        set_hold(&self.site.broker, false).await;
        let end = self.site.letters().offsets().await.unwrap().end;
        assert!(
            end >= uploaded,
            "the log ends at {end}, the tier at {uploaded}"
        );
        self.values.truncate(end.0 as usize);
    }

    /// Lets a copy of the broker write other records, or delete the topic.
    async fn run_copy(&mut self) {
        self.settle().await;
        let mut copy = self.start_backup(&[]).await;
        copy.letters().send_all(vec!["copy"; 10]).await.unwrap();
        self.write().await;
        if copy.simulation.below(2) == 0 {
            copy.broker.delete_topic("letters").await.unwrap();
        }
        copy.simulation.pass(SETTLE).await;
        copy.node.kill().await;
        copy.simulation.pass(SETTLE).await;
    }

    fn damage_manifests(&self) {
        let content = (self.site.simulation.below(2) == 0).then(|| Bytes::from("rot"));
        for key in self.site.objects("manifests/").keys() {
            self.site.store.tamper(key, content.clone());
        }
    }

    fn draw_store_faults(&self) {
        let simulation = &self.site.simulation;
        self.site.store.set_faults(StoreFaults {
            delay_max: Duration::from_millis(choose(simulation, &[20, 500, 5000])),
            fail_percent: choose(simulation, &[0, 0, 20]),
            lost_response_percent: choose(simulation, &[0, 20]),
            repeat_percent: choose(simulation, &[0, 50]),
            ..StoreFaults::default()
        });
    }

    /// Repairs the store, and checks that all records are uploaded and readable.
    async fn settle(&self) {
        self.site.store.set_faults(StoreFaults::default());
        self.site.simulation.pass(2 * SETTLE).await;
        assert_eq!(self.site.remote().end.0 as usize, self.values.len());
        assert_eq!(read(&self.site.letters()).await, self.values);
    }
}

#[test]
fn uploaded_records_survive_a_random_series_of_tier_disasters() {
    for seed in seeds(4) {
        Simulation::run(seed, async |simulation| {
            let mut site = Site::new(simulation.clone()).await;
            let mut lifetime = Lifetime {
                backup: site.back_up().await,
                site,
                values: Vec::new(),
                machines: 0,
            };
            for _ in 0..12 {
                lifetime.write().await;
                let step = simulation.below(7);
                log::info!("step {step} after {} records", lifetime.values.len());
                match step {
                    0 => lifetime.site.restart().await,
                    1 => lifetime.backup = lifetime.site.back_up().await,
                    2 => lifetime.roll_back().await,
                    3 => lifetime.run_copy().await,
                    4 => lifetime.damage_manifests(),
                    5 => lifetime.draw_store_faults(),
                    _ => simulation.pass(SETTLE / 3).await,
                }
            }
            lifetime.settle().await;
        });
    }
}

#[test]
fn a_producer_is_known_after_a_kill_although_its_records_are_only_in_the_tier() {
    use milena_wire::model::{ProducerEpoch, ProducerId};
    Simulation::run(1, async |simulation| {
        let mut site = Site::new(simulation).await;
        let builder = milena_wire::record::BatchBuilder::new();
        let mut builder = builder.producer(ProducerId(7), ProducerEpoch(0), 0);
        builder.append(site.simulation.now(), None, Some(b"once"), &[]);
        let batch = builder.build().unwrap();
        site.letters().append(batch.clone()).await.unwrap();
        site.simulation.pass(Duration::from_secs(15)).await;
        assert!(!site.has_local_segment(0));
        site.restart().await;
        site.simulation.pass(Duration::from_secs(15)).await;
        site.letters().append(batch).await.unwrap();
        assert_eq!(site.letters().offsets().await.unwrap().end, Offset(1));
    });
}
