//! The hold on deletion: what it keeps, what health reports meanwhile, and what lifting it does.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;

use super::tier_site::{Files, SETTLE, Site, TOPIC_SETTINGS, read, write};
use super::*;
use crate::broker::BrokerHandle;
use crate::embedding::Command;
use milena_metadata::controller::{ConfigOperation, Operation, Reply, Request, RetentionChange};
use milena_metadata::deletion_hold::{HOLD, stored};
use milena_metadata::{ConfigResource, ResourceKind};
use milena_tier::{SeededStore, StoreFaults};
use milena_wire::model::deleted_topics::Undeletion;

pub(super) const HELD: (&str, &str) = (HOLD, "true");
const HOST: &str = "restored";
const HTTP: (&str, &str) = ("milena.http.listener", "restored:9404");

pub(super) async fn set_hold(broker: &BrokerHandle, is_held: bool) {
    alter_hold(broker, Some(is_held)).await;
}

async fn alter_hold(broker: &BrokerHandle, value: Option<bool>) {
    let resource = ConfigResource {
        kind: ResourceKind::Broker,
        name: String::new(),
    };
    let operation = ConfigOperation {
        key: HOLD.to_owned(),
        operation: value.map_or(Operation::Delete, |_| Operation::Set),
        value: value.map(|it| it.to_string()),
    };
    let request = Request::AlterConfigs {
        resources: vec![(resource, vec![operation])],
        replace: false,
        validate_only: false,
    };
    let reply = ask_controller(broker, request).await;
    assert!(matches!(reply, Reply::AlterConfigs(results) if results == [Ok(())]));
}

async fn ask_controller(broker: &BrokerHandle, request: Request) -> Reply {
    let (reply_tx, reply) = oneshot::channel();
    let command = Command::Controller { request, reply_tx };
    assert!(broker.commands.send(command).is_ok());
    reply.await.unwrap().unwrap()
}

/// Lets the broker settle, and checks whether health reports each text.
async fn assert_health(simulation: &Simulation, expected: &[(&str, bool)]) {
    simulation.pass(SETTLE).await;
    let operator = simulation.network().host("operator");
    let mut stream = operator.open(HOST, 9404).await.unwrap();
    stream
        .write_all(b"GET /health/cluster HTTP/1.0\r\n\r\n")
        .await
        .unwrap();
    let mut health = String::new();
    stream.read_to_string(&mut health).await.unwrap();
    for (text, is_reported) in expected {
        assert_eq!(health.contains(text), *is_reported, "{text:?} in {health}");
    }
}

async fn restore(mut site: Site, backup: &Files) -> Site {
    site.node.kill().await;
    Site::of(&site.simulation, &site.store, (HOST, backup), &[HELD, HTTP]).await
}

async fn lift(site: &Site) {
    set_hold(&site.broker, false).await;
    let cleared = [("[deletion-hold]", false), ("[decision-needed]", false)];
    assert_health(&site.simulation, &cleared).await;
}

#[test]
fn a_start_with_the_hold_keeps_expired_records_until_it_is_lifted() {
    Simulation::run(1, async |simulation| {
        let mut site = Site::new(simulation.clone()).await;
        let minutes = "300000";
        site.broker
            .alter_topic("letters", &[("retention.ms", Some(minutes))])
            .await
            .unwrap();
        for topic in ["local", "saved"] {
            site.broker
                .create_topic(topic, 1, &[("retention.ms", minutes)])
                .await
                .unwrap();
            write(&simulation, &site.broker.partition(topic, 0), 0..10).await;
        }
        site.write_and_upload(0..10).await;
        let backup = site.back_up().await;
        site.node.kill().await;
        simulation.pass(20 * SETTLE).await;
        let backups = site.objects("backups/cluster/");

        let site = restore(site, &backup).await;
        let due = "deletes records of letters, local, saved\n";
        assert_health(
            &simulation,
            &[
                ("notice [deletion-hold]", true),
                (due, true),
                ("not healthy", true),
            ],
        )
        .await;
        site.broker
            .alter_topic("saved", &[("retention.ms", Some("-1"))])
            .await
            .unwrap();
        simulation.pass(24 * SETTLE).await;
        assert_health(
            &simulation,
            &[("deletes records of letters, local\n", true)],
        )
        .await;
        let count = async |topic| read(&site.broker.partition(topic, 0)).await.len();
        assert_eq!([count("letters").await, count("local").await], [10, 10]);
        let kept = site.objects("backups/cluster/");
        assert!(backups.keys().all(|key| kept.contains_key(key)));
        assert_eq!(kept.len(), 10);

        lift(&site).await;
        assert_eq!(
            [
                count("letters").await,
                count("local").await,
                count("saved").await
            ],
            [0, 0, 10]
        );
        assert!(site.objects("segments/").is_empty());
    });
}

#[test]
fn a_deleted_topic_is_a_pending_decision_until_it_is_purged() {
    Simulation::run(2, async |simulation| {
        let store = SeededStore::new(1);
        let site = Site::of(&simulation, &store, (HOST, &Files::new()), &[HTTP]).await;
        for (name, kept_ms) in [("brief", "1"), ("recent", "86400000")] {
            let kept = [("milena.deleted.retention.ms", kept_ms)];
            site.broker.create_topic(name, 1, &kept).await.unwrap();
        }
        set_hold(&site.broker, true).await;
        for name in ["brief", "recent"] {
            site.broker.delete_topic(name).await.unwrap();
        }
        let expected = [("are purged: brief", true), ("they expire: recent", true)];
        assert_health(&simulation, &expected).await;
        lift(&site).await;
    });
}

#[test]
fn a_hold_on_a_running_broker_pauses_compaction_and_keeps_every_object() {
    Simulation::run(2, async |simulation| {
        let site = Site::of(
            &simulation,
            &SeededStore::new(1),
            (HOST, &Files::new()),
            &[HTTP],
        )
        .await;
        site.broker
            .create_topic("letters", 1, &TOPIC_SETTINGS)
            .await
            .unwrap();
        let compacted = [("cleanup.policy", "compact"), ("segment.ms", "100")];
        site.broker
            .create_topic("table", 1, &compacted)
            .await
            .unwrap();
        set_hold(&site.broker, true).await;
        let table = site.broker.partition("table", 0);
        for _ in 0..10 {
            table
                .send(ProducerRecord::new("value").key("key"))
                .await
                .unwrap();
            simulation.pass(Duration::from_secs(1)).await;
        }
        site.write_and_upload(0..10).await;
        assert!(
            !site.has_local_segment(0),
            "uploaded segments fill the disk"
        );
        assert!(site.objects("indexes/").len() > 1);
        let is_final = [("milena.deleted.retention.ms", Some("0"))];
        site.broker.alter_topic("letters", &is_final).await.unwrap();
        let objects = site.objects("topics/");
        site.broker.delete_topic("letters").await.unwrap();
        assert_health(
            &simulation,
            &[("each key in table", true), ("is healthy", true)],
        )
        .await;
        assert_eq!(
            (read(&table).await.len(), site.objects("topics/")),
            (10, objects)
        );

        lift(&site).await;
        let first = table.stream(Offset::ZERO).next().await.unwrap().unwrap();
        assert!(first.offset > Offset::ZERO && site.objects("topics/").is_empty());
    });
}

#[test]
fn a_leader_waits_for_a_failing_or_unmounted_store() {
    for (is_unmounted, gives_up) in [(false, false), (true, false), (false, true)] {
        Simulation::run(3, async |simulation| {
            let mut site = Site::new(simulation.clone()).await;
            let backup = site.back_up().await;
            site.write_and_upload(0..20).await;
            site.node.kill().await;
            let objects = site.store.objects();
            if is_unmounted {
                objects.keys().for_each(|key| site.store.tamper(key, None));
            } else {
                site.store.set_faults(StoreFaults {
                    fail_percent: 100,
                    ..StoreFaults::default()
                });
            }
            let site = restore(site, &backup).await;
            let unknown = "not known yet for the object store";
            assert_health(
                &simulation,
                &[("waits for the object store", true), (unknown, true)],
            )
            .await;
            assert!(site.letters().send("early").await.is_err());
            if gives_up {
                lift(&site).await;
                return site.write(0..1).await;
            }
            site.store.set_faults(StoreFaults::default());
            for (key, content) in objects {
                site.store.tamper(&key, Some(content));
            }
            assert_health(&simulation, &[("[decision-needed]", false)]).await;
            site.write_and_upload(20..25).await;
            assert_eq!(read(&site.letters()).await.len(), 25);
        });
    }
}

#[test]
fn a_topic_whose_tiering_was_lost_is_unavailable_until_the_operator_decides() {
    let decisions = [
        (Some("remote.storage.enable"), 20),
        (Some("remote.log.delete.on.disable"), 5),
        (None, 5),
    ];
    for (key, end) in decisions {
        Simulation::run(4, async |simulation| {
            let mut site = Site::new(simulation.clone()).await;
            site.broker.create_topic("plain", 1, &[]).await.unwrap();
            site.broker.create_topic("late", 1, &[]).await.unwrap();
            write(&simulation, &site.broker.partition("late", 0), 0..5).await;
            let backup = site.back_up().await;
            let tiered = TOPIC_SETTINGS.map(|(key, value)| (key, Some(value)));
            site.broker.alter_topic("late", &tiered).await.unwrap();
            write(&simulation, &site.broker.partition("late", 0), 5..20).await;
            simulation.pass(SETTLE).await;

            let site = restore(site, &backup).await;
            write(&simulation, &site.broker.partition("plain", 0), 0..1).await;
            assert_health(&simulation, &[("late is unavailable", true)]).await;
            let late = site.broker.partition("late", 0);
            assert!(late.offsets().await.is_err() && late.send("early").await.is_err());
            match key {
                Some(key) => site
                    .broker
                    .alter_topic("late", &[(key, Some("true"))])
                    .await
                    .unwrap(),
                None => lift(&site).await,
            }
            assert_health(&simulation, &[("[decision-needed]", false)]).await;
            assert_eq!(read(&late).await.len(), end);
        });
    }
}

#[test]
fn the_hold_can_be_lifted_on_a_full_disk_and_frees_it_at_once() {
    Simulation::run(5, async |simulation| {
        let mut node = simulation.node(HOST);
        let rarely = ("log.retention.check.interval.ms", "3600000");
        let broker = node
            .start(ServerConfig::of(&[HELD, HTTP, rarely]).unwrap())
            .await
            .unwrap();
        let small = [("retention.bytes", "1"), ("segment.ms", "100")];
        broker.create_topic("letters", 1, &small).await.unwrap();
        let letters = broker.partition("letters", 0);
        write(&simulation, &letters, 0..10).await;
        simulation.pass(SETTLE).await;
        node.limit_space(Some(0));
        let mut refusals = 0;
        for number in 0..5 {
            let limit = (100_000 + number).to_string();
            let altered = broker
                .alter_topic("letters", &[("max.message.bytes", Some(&limit))])
                .await;
            refusals += usize::from(altered.is_err());
        }
        assert!(refusals > 0, "the metadata log has space");
        assert_health(&simulation, &[("deletes records of letters", true)]).await;
        set_hold(&broker, false).await;
        simulation.pass(SETTLE).await;
        assert_eq!(letters.offsets().await.unwrap().start, Offset(9));
    });
}

#[test]
fn a_lifted_hold_returns_only_with_a_start_that_has_the_setting() {
    Simulation::run(6, async |simulation| {
        let mut node = simulation.node(HOST);
        let mut start = async |value| {
            node.start(ServerConfig::of(&[(HOLD, value), HTTP]).unwrap())
                .await
                .unwrap()
        };
        let _killed = start("true").await;
        let broker = start("false").await;
        assert_health(
            &simulation,
            &[("is on hold", true), ("was started with", false)],
        )
        .await;
        set_hold(&broker, false).await;
        assert_eq!(stored(&start("false").await.image()), Some(false));

        let broker = start("true").await;
        assert_health(
            &simulation,
            &[("was started with", true), ("is healthy", true)],
        )
        .await;
        alter_hold(&broker, None).await;
        #[expect(
            clippy::disallowed_methods,
            reason = "sleeping would simulate a day of heartbeats"
        )]
        tokio::time::advance(Duration::from_secs(24 * 3600)).await;
        assert_health(
            &simulation,
            &[("the cluster has no hold", true), ("more than a day", true)],
        )
        .await;
        set_hold(&broker, false).await;
        assert_health(&simulation, &[("[deletion-hold]", false)]).await;
    });
}

#[test]
fn each_restore_with_the_hold_leads_in_an_epoch_that_was_never_used() {
    Simulation::run(7, async |simulation| {
        let mut site = Site::new(simulation.clone()).await;
        for topic in ["local", "deleted"] {
            site.broker.create_topic(topic, 1, &[]).await.unwrap();
        }
        let undeletion = RetentionChange::Undelete(Undeletion {
            id: site.broker.image().topic("deleted").unwrap().id,
            name: "deleted".to_owned(),
            configs: Vec::new(),
            validate_only: false,
        });
        site.broker.delete_topic("deleted").await.unwrap();
        let mut backup = site.back_up().await;
        let mut used = Vec::new();
        for host in ["second", "third", "fourth", "fifth", "sixth"] {
            site.broker.create_topic("added", 1, &[]).await.unwrap();
            ask_controller(&site.broker, Request::ChangeRetention(undeletion.clone())).await;
            simulation.pass(SETTLE).await;
            // The operator has not removed the setting yet.
            if host == "third" {
                site.restart_with(&[HELD]).await;
                simulation.pass(SETTLE).await;
            }
            let image = site.broker.image();
            let epochs = ["letters", "local", "added", "deleted"]
                .map(|topic| image.topic(topic).unwrap().partitions[0].leader_epoch);
            for earlier in &used {
                let mut pairs = std::iter::zip(&epochs, earlier);
                assert!(
                    pairs.all(|(new, old)| new > old),
                    "{epochs:?} after {used:?}"
                );
            }
            used.push(epochs);
            // The last two restores use a backup whose epochs have already been raised.
            if host == "fourth" {
                site.broker.delete_topic("deleted").await.unwrap();
                site.broker.delete_topic("added").await.unwrap();
                backup = site.back_up().await;
            }
            simulation.pass(SETTLE).await;
            write(&simulation, &site.broker.partition("local", 0), 0..1).await;
            site.node.kill().await;
            site = Site::of(&simulation, &site.store, (host, &backup), &[HELD]).await;
        }
    });
}
