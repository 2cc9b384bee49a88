//! Whatever a mirror does not copy is named.

use std::collections::BTreeMap;

use expect_test::expect;

use super::PLAIN;
use super::combinations::wait_for_promotion;
use super::conditions::{pass, with_pair};
use super::site::{MIRROR, Pair};
use milena_client::NewTopic;
use milena_wire::model::deleted_topics::Undeletion;
use milena_wire::model::mirror::{Action, Operation};
use milena_wire::model::{Offset, TopicPartition};

async fn inventory(pair: &Pair) -> String {
    pass(pair, 10).await;
    let operation = Operation::TakeInventory {
        mirror: MIRROR.to_owned(),
        topics: ".*".to_owned(),
    };
    let inventory = pair.execute(operation).await.inventory.unwrap();
    let entries = inventory.entries.iter().map(ToString::to_string);
    let lines = entries.chain(inventory.unknown).chain(inventory.warnings);
    lines.map(|line| line + "\n").collect()
}

async fn differences(pair: &Pair) -> Vec<String> {
    let verdict = pair.verify(&pair.status_when(|_| true).await).await;
    assert_eq!(verdict.unknown, [""; 0]);
    verdict.differences
}

#[test]
fn each_topic_group_and_setting_is_copied_excluded_or_left_behind() {
    with_pair(async |pair| {
        let letters = NewTopic::new(PLAIN)
            .config("min.insync.replicas", "3")
            .config("retention.ms", "-1");
        pair.old.create(letters).await;
        for name in ["jobs", "salaries", "_confluent-ksql-1", "__heartbeats"] {
            pair.old.create(NewTopic::new(name)).await;
        }
        let offsets = BTreeMap::from([(TopicPartition::new(PLAIN, 0), Offset(0))]);
        for group in ["billing", "team:shipping", "tests"] {
            pair.old.commit(group, &offsets).await;
        }
        let groups = ("mirror.groups.include", "billing, team:.*, biling");
        pair.create_mirror(&[groups, ("mirror.replication.factor", "2")])
            .await;
        pair.start_topics(".*,_confluent-ksql.*", Some("jobs,salaries,wages"))
            .await;
        expect![[r#"
            left behind: 1 topic (__heartbeats): only a pattern that starts with an underscore selects it; name it in --start --topics, or add it to mirror.topics.exclude with --alter
            left behind: 1 setting (min.insync.replicas of letters): writes need 3 replicas there, and have 2 here; to accept that, add min.insync.replicas to mirror.topic.properties.exclude with --alter
            excluded: 2 topics (jobs, salaries): by --exclude
            excluded: 1 group (tests): by mirror.groups.include or mirror.groups.exclude
            copied: 2 topics (_confluent-ksql-1, letters)
            copied: 2 groups (billing, team:shipping)
            copied: 1 setting (retention.ms of letters)
            wages in --exclude matches no topic of the source
            biling in mirror.groups.include matches no group of the source
        "#]].assert_eq(&inventory(&pair).await);
        assert_eq!(pair.new.committed("team:shipping").await, offsets);
        assert_eq!(differences(&pair).await.len(), 2);

        pair.alter("mirror.topics.exclude", "__.*").await;
        pair.alter("mirror.topic.properties.exclude", "min.insync.*")
            .await;
        pass(&pair, 10).await;
        assert_eq!(differences(&pair).await, [""; 0]);
    });
}

#[test]
fn a_promoted_topic_that_is_deleted_and_restored_is_not_left_behind() {
    with_pair(async |pair| {
        for name in [PLAIN, "jobs"] {
            pair.old.create(NewTopic::new(name)).await;
        }
        pair.create_mirror(&[]).await;
        pair.start_topics(".*", None).await;
        pair.status_when(|status| status.topics.len() == 2).await;
        pair.apply(Action::Promote).await;
        wait_for_promotion(&pair).await;
        let admin = &pair.new.admin;
        admin.delete_topics(vec![PLAIN.to_owned()]).await.unwrap();
        pass(&pair, 2).await;
        let deleted = admin.list_deleted_topics(None).await.unwrap().remove(0);
        let undeletion = Undeletion {
            validate_only: false,
            id: deleted.id,
            name: deleted.name,
            configs: Vec::new(),
        };
        admin.undelete_topic(undeletion).await.unwrap();
        pass(&pair, 2).await;
        expect![[r#"
            excluded: 1 topic (letters): it was deleted and restored here
            copied: 1 topic (jobs)
        "#]]
        .assert_eq(&inventory(&pair).await);
    });
}

#[test]
fn a_topic_that_the_source_gains_after_the_promotion_is_left_behind() {
    with_pair(async |pair| {
        for name in [PLAIN, "jobs"] {
            pair.old.create(NewTopic::new(name)).await;
        }
        pair.create_mirror(&[]).await;
        pair.start_topics(".*", Some("jobs")).await;
        pair.status_when(|status| status.topics.len() == 1).await;
        pair.apply(Action::Promote).await;
        wait_for_promotion(&pair).await;
        assert_eq!(differences(&pair).await, [""; 0]);

        pair.old.create(NewTopic::new("forgotten")).await;
        expect![[r#"
            left behind: 1 topic (forgotten): the source has it since the promotion; stop its producers, and name it in --start and --promote, or add it to mirror.topics.exclude with --alter
            excluded: 1 topic (jobs): by --exclude
            copied: 1 topic (letters)
        "#]].assert_eq(&inventory(&pair).await);
        assert_eq!(differences(&pair).await.len(), 1);
        let problems = pair.new.admin.cluster_health().await.unwrap().problems;
        let is_named = |message: &str| message.contains("forgotten");
        assert!(
            problems.iter().any(|problem| is_named(&problem.message)),
            "{problems:?}"
        );
    });
}
