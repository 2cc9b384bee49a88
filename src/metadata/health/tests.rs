use std::time::Duration;

use expect_test::expect;

use super::*;
use crate::MetadataRecord;
use crate::partition_status::describe_status;
use milena_wire::model::health::Severity;
use milena_wire::model::{DirectoryId, LOST_DIRECTORY, Offset, Timestamp, Uuid};

const TOPIC: Uuid = Uuid([7; 16]);

/// Three brokers that are also the voters, with one topic and `min.insync.replicas=2`.
struct Cluster {
    image: Image,
    quorum: QuorumFacts,
    brokers: BTreeMap<BrokerId, BrokerStatus>,
}

fn ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

impl Cluster {
    /// Creates one partition from each list of replicas and ISR. The first ISR member leads.
    fn new(partitions: &[(&[i32], &[i32])]) -> Cluster {
        let mut cluster = Cluster {
            image: Image::default(),
            quorum: QuorumFacts::default(),
            brokers: BTreeMap::new(),
        };
        cluster.quorum.leader = Some(BrokerId(1));
        for id in ids(&[1, 2, 3]) {
            cluster.add_broker(id);
        }
        cluster.image.replay(&MetadataRecord::Topic {
            name: "t".to_owned(),
            id: TOPIC,
        });
        for (partition, (replicas, isr)) in (0..).zip(partitions) {
            cluster.image.replay(&MetadataRecord::Partition {
                topic_id: TOPIC,
                partition,
                replicas: ids(replicas),
                directories: Vec::new(),
                isr: ids(isr),
                leader: BrokerId(isr.first().copied().unwrap_or(-1)),
                leader_epoch: 0,
                partition_epoch: 0,
            });
        }
        cluster
    }

    fn add_broker(&mut self, id: BrokerId) {
        self.image.replay(&MetadataRecord::RegisterBroker {
            id,
            incarnation: Uuid([1; 16]),
            broker_epoch: 1,
            endpoints: Vec::new(),
            rack: None,
            directories: Vec::new(),
        });
        let status = BrokerStatus {
            version: None,
            problem: None,
            directories: vec![DirectoryStatus {
                path: "/data".to_owned(),
                state: DirectoryState::Online,
                total_bytes: 100,
                free_bytes: 60,
                ..DirectoryStatus::default()
            }],
            replica: Some(ReplicaStatus {
                has_failed: false,
                directory: "/data".to_owned(),
                log_end_offset: Offset(900),
            }),
            ..BrokerStatus::default()
        };
        self.brokers.insert(id, status);
        self.set_voter(id.0, 0, 0);
    }

    fn set_voter(&mut self, id: i32, silent_ms: u64, lag: u64) {
        let silence = Some(Duration::from_millis(silent_ms));
        let voter = VoterFacts { silence, lag };
        self.quorum.voters.insert(BrokerId(id), voter);
    }

    fn status(&mut self, id: i32) -> &mut BrokerStatus {
        self.brokers.get_mut(&BrokerId(id)).unwrap()
    }

    fn health(&self) -> ClusterHealth {
        assess(&Facts {
            node: BrokerId(1),
            image: &self.image,
            tables: &ConfigTables::default(),
            quorum: &self.quorum,
            brokers: &self.brokers,
            controllers: &BTreeMap::new(),
            min_isr: &|_| 2,
        })
    }

    fn problems(&self) -> Vec<String> {
        let problems = self.health().problems.into_iter();
        problems.map(|problem| problem.kind).collect()
    }

    /// Returns the kinds of the stop blockers of each node.
    fn blockers(&self) -> Vec<String> {
        let kinds = |node: NodeHealth| {
            let kinds: Vec<String> = node.stop_blockers.into_iter().map(|it| it.kind).collect();
            kinds.join(" ")
        };
        self.health().nodes.into_iter().map(kinds).collect()
    }

    fn explain(&self) -> String {
        let topic = self.image.topic("t").unwrap();
        let (state, advice) =
            describe_status(&self.image, topic, 0, 2, Some(&self.brokers)).unwrap();
        format!("{state}\n{}\n", advice.unwrap_or_default())
    }
}

const ALL: &[i32] = &[1, 2, 3];

#[test]
fn every_node_of_a_healthy_cluster_is_safe_to_stop() {
    let cluster = Cluster::new(&[(ALL, ALL)]);
    assert_eq!(cluster.blockers(), ["", "", ""]);
    expect![[r#"
        The cluster is healthy.

        Brokers:     3 of 3 online
        Quorum:      leader 1, 3 of 3 voters online
        Partitions:  1 in total, 0 offline, 0 under min ISR, 0 under-replicated
        Disks:       at most 40% used
    "#]]
    .assert_eq(&cluster.health().to_string());
}

#[test]
fn partition_problems_are_counted_and_ordered_by_severity() {
    let cluster = Cluster::new(&[(ALL, &[1, 2]), (ALL, &[1]), (ALL, &[])]);
    expect![[r#"
        The cluster is not healthy.

        Brokers:     3 of 3 online
        Quorum:      leader 1, 3 of 3 voters online
        Partitions:  3 in total, 1 offline, 1 under min ISR, 2 under-replicated
        Disks:       at most 40% used

        critical [offline]: 1 partition without a leader
          including: t-2
          advice: `milena why partition TOPIC-N` shows the cause
          runbook: docs/operations/runbooks.md#a-partition-is-offline

        critical [under-min-isr]: 1 partition with fewer than min.insync.replicas in sync; writes with acks=all are rejected
          including: t-1
          advice: `milena why partition TOPIC-N` shows the cause
          runbook: docs/operations/runbooks.md#a-replica-is-out-of-sync

        warning [under-replicated]: 2 partitions with a replica outside the ISR
          including: t-0, t-1
          advice: `milena why partition TOPIC-N` shows the cause
          runbook: docs/operations/runbooks.md#a-replica-is-out-of-sync
    "#]]
    .assert_eq(&cluster.health().to_string());
    assert_eq!(
        cluster.blockers(),
        ["offline under-min-isr", "under-min-isr", ""]
    );
    // An offline partition does not count, or brokers that start together would wait for each other.
    let nodes = cluster.health().nodes.into_iter();
    let out_of_sync: Vec<usize> = nodes.map(|node| node.replicas_out_of_sync).collect();
    assert_eq!(out_of_sync, [0, 1, 2]);
}

#[test]
fn a_broker_that_has_failed_counts_before_it_is_fenced() {
    let mut cluster = Cluster::new(&[(ALL, ALL)]);
    cluster.brokers.remove(&BrokerId(3));
    assert_eq!(cluster.problems(), [Kind::BrokerUnresponsive.name()]);
    let blocked = "quorum under-min-isr";
    assert_eq!(cluster.blockers(), [blocked, blocked, ""]);
}

#[test]
fn an_in_sync_replica_on_a_full_or_hanging_disk_does_not_make_a_stop_safe() {
    for state in [DirectoryState::Full, DirectoryState::Stalled] {
        let mut cluster = Cluster::new(&[(ALL, ALL)]);
        cluster.status(3).directories[0].state = state;
        assert_eq!(cluster.blockers(), ["under-min-isr", "under-min-isr", ""]);
    }
}

#[test]
fn a_silent_or_lagging_voter_blocks_the_other_voters() {
    for (silent_ms, lag) in [(1_000, 0), (0, 1_001)] {
        let mut cluster = Cluster::new(&[]);
        cluster.set_voter(3, silent_ms, lag);
        assert_eq!(cluster.problems(), [Kind::Quorum.name()]);
        assert_eq!(cluster.blockers(), ["quorum", "quorum", ""]);
        // Two of four voters are not a majority either, but three of five are.
        cluster.set_voter(4, 0, 0);
        assert_eq!(cluster.blockers(), ["quorum", "quorum", "", "quorum"]);
        cluster.set_voter(5, 0, 0);
        assert_eq!(cluster.blockers(), ["", "", "", "", ""]);
    }
}

#[test]
fn missing_redundancy_blocks_a_stop_unless_it_is_ignored() {
    let mut cluster = Cluster::new(&[(&[1], &[1]), (&[2, 3], &[2])]);
    assert_eq!(cluster.blockers(), ["no-redundancy", "offline", ""]);
    let mut health = cluster.health();
    health.ignore(&[Kind::NoRedundancy.name().to_owned()]);
    let safe: Vec<bool> = health
        .nodes
        .iter()
        .map(NodeHealth::is_safe_to_stop)
        .collect();
    assert_eq!(safe, [true, false, true]);
    cluster.quorum.voters.remove(&BrokerId(2));
    assert_eq!(cluster.blockers()[2], "no-redundancy");
    cluster.set_voter(2, 0, 0);
    assert_eq!(cluster.blockers()[2], "");
}

#[test]
fn a_replica_that_is_being_added_is_only_a_notice() {
    let mut cluster = Cluster::new(&[(ALL, &[1, 2])]);
    cluster
        .image
        .replay(&MetadataRecord::PartitionReassignment {
            topic_id: TOPIC,
            partition: 0,
            adding: ids(&[3]),
            removing: Vec::new(),
        });
    assert_eq!(cluster.problems(), [Kind::Reassignment.name()]);
    assert!(cluster.health().is_healthy());
    cluster
        .image
        .replay(&MetadataRecord::PartitionReassignment {
            topic_id: TOPIC,
            partition: 0,
            adding: Vec::new(),
            removing: Vec::new(),
        });
    assert_eq!(cluster.problems(), [Kind::UnderReplicated.name()]);
}

#[test]
fn maintenance_mode_is_only_a_notice() {
    let mut cluster = Cluster::new(&[(ALL, ALL)]);
    cluster.image.replay(&MetadataRecord::BrokerMode {
        id: BrokerId(2),
        mode: crate::records::BrokerMode::Maintenance,
    });
    assert_eq!(cluster.problems(), [Kind::Maintenance.name()]);
    assert!(cluster.health().is_healthy());
    cluster.image.replay(&MetadataRecord::BrokerMode {
        id: BrokerId(2),
        mode: crate::records::BrokerMode::Active,
    });
    assert_eq!(cluster.problems(), [""; 0]);
}

#[test]
fn an_unready_broker_and_a_nearly_full_disk_are_problems_while_they_last() {
    let mut cluster = Cluster::new(&[(ALL, ALL)]);
    cluster.status(2).problem = Some("stopping".to_owned());
    cluster.status(3).directories[0].free_bytes = 5;
    assert_eq!(cluster.problems(), ["broker-not-ready", "disk-nearly-full"]);
    cluster.status(2).problem = None;
    assert_eq!(cluster.problems(), ["disk-nearly-full"]);
    cluster.status(3).directories[0].free_bytes = 50;
    assert_eq!(cluster.problems(), [""; 0]);
    cluster.status(3).directories[0].scarce_inodes = Some(300);
    assert_eq!(cluster.problems(), ["disk-nearly-full"]);
}

#[test]
fn a_stale_view_is_never_healthy_or_safe() {
    let mut cluster = Cluster::new(&[(ALL, ALL)]);
    cluster.quorum.committed = 1;
    assert_eq!(cluster.problems(), [Kind::StaleView.name()]);
    cluster.image.version = 1;
    assert!(cluster.health().is_healthy());
    cluster.quorum.leader = None;
    let mut health = cluster.health();
    health.ignore(&Vec::from_iter(Kind::ignorable_names().map(str::to_owned)));
    assert!(health.is_stale && !health.is_healthy());
    assert!(!health.nodes.iter().any(NodeHealth::is_safe_to_stop));
}

#[test]
fn each_state_of_a_directory_is_reported() {
    let mut cluster = Cluster::new(&[]);
    for (state, free_bytes, expected) in [
        (DirectoryState::Online, 11, None),
        (
            DirectoryState::Online,
            10,
            Some(Kind::DiskNearlyFull.name()),
        ),
        (DirectoryState::Full, 0, Some(Kind::DiskFull.name())),
        (DirectoryState::Stalled, 50, Some(Kind::DiskStalled.name())),
        (DirectoryState::Failed, 50, Some(Kind::DiskFailed.name())),
    ] {
        let directory = &mut cluster.status(2).directories[0];
        directory.state = state;
        directory.free_bytes = free_bytes;
        assert_eq!(cluster.problems(), expected.as_slice());
    }
}

#[test]
fn an_explanation_distinguishes_a_lagging_follower_from_a_full_disk() {
    let mut cluster = Cluster::new(&[(ALL, &[1, 2])]);
    cluster.status(3).replica.as_mut().unwrap().log_end_offset = Offset(400);
    expect![[r#"
        leader 1, ISR [1, 2]; broker 3 is lagging by 500 offsets
        wait for broker 3 to catch up; if the lag does not shrink, check the follower's log, its disk, the network and the replication throttles
    "#]]
    .assert_eq(&cluster.explain());
    cluster.status(3).directories[0].state = DirectoryState::Full;
    expect![[r#"
        leader 1, ISR [1, 2]; broker 3 has its replica on a full disk (/data)
        free space on the disk of broker 3, or enlarge it; writes resume automatically
    "#]]
    .assert_eq(&cluster.explain());
}

#[test]
fn an_explanation_reports_the_faults_of_isr_members() {
    let mut cluster = Cluster::new(&[(ALL, ALL)]);
    cluster.status(1).directories[0].state = DirectoryState::Stalled;
    cluster.brokers.remove(&BrokerId(2));
    expect![[r#"
        leader 1, ISR [1, 2, 3]; broker 1 has a directory that hangs (/data); broker 2 does not respond
        check the device and the mount of broker 1; the broker gives up its leaderships until the write completes; check whether the process or the disk of broker 2 hangs; the controller fences a broker when its heartbeats stop
    "#]]
    .assert_eq(&cluster.explain());
}

#[test]
fn an_isr_member_that_does_not_fetch_does_not_make_another_safe_to_stop() {
    let mut cluster = Cluster::new(&[(ALL, ALL)]);
    cluster.status(1).silent_followers = ids(&[3]);
    assert_eq!(cluster.blockers(), ["under-min-isr", "under-min-isr", ""]);
}

#[test]
fn a_partition_whose_leader_could_not_open_its_log_is_offline() {
    let mut cluster = Cluster::new(&[(ALL, ALL)]);
    cluster.status(1).replica = None;
    cluster
        .status(1)
        .offline_logs
        .insert("t".to_owned(), vec![0]);
    assert_eq!(cluster.problems(), ["offline"]);
    assert!(
        cluster
            .explain()
            .contains("broker 1 could not open its log")
    );
}

#[test]
fn a_log_that_did_not_open_on_a_full_disk_is_not_taken_for_a_failed_directory() {
    let mut cluster = Cluster::new(&[(ALL, &[1, 2])]);
    let directories = vec![DirectoryId::ZERO, DirectoryId::ZERO, LOST_DIRECTORY];
    cluster.image.replay(&MetadataRecord::PartitionChange {
        topic_id: TOPIC,
        partition: 0,
        isr: None,
        leader: None,
        replicas: Some((ids(ALL), directories)),
    });
    cluster.status(3).replica = None;
    assert!(cluster.explain().contains("in an offline log directory"));
    cluster.status(3).directories[0].state = DirectoryState::Full;
    assert!(cluster.explain().contains("on a full disk"));
}

#[test]
fn a_failed_log_is_explained() {
    let mut cluster = Cluster::new(&[(ALL, ALL)]);
    cluster.status(1).replica.as_mut().unwrap().has_failed = true;
    let text = cluster.explain();
    assert!(
        text.contains("broker 1 has a log that has failed"),
        "{text}"
    );
}

#[test]
fn truncated_committed_records_are_a_problem_until_they_are_removed() {
    let mut cluster = Cluster::new(&[(ALL, ALL)]);
    cluster.status(2).directories[0].committed_truncations = 1;
    assert_eq!(cluster.problems(), ["records-truncated"]);
    assert!(!cluster.health().is_healthy());
}

#[test]
fn internal_topics_that_are_weaker_than_those_of_a_new_cluster_are_a_problem() {
    for (replicas, min_isr, expected) in [
        (&[1][..], 2, Some("replication factor 1")),
        (ALL, 1, Some("min.insync.replicas=1")),
        (ALL, 2, None),
    ] {
        let mut cluster = Cluster::new(&[(replicas, replicas)]);
        let name = "__transaction_state".to_owned();
        let records = cluster.image.to_records().into_iter();
        let renamed: Vec<_> = records
            .map(|record| match record {
                MetadataRecord::Topic { id, .. } => {
                    let name = name.clone();
                    MetadataRecord::Topic { name, id }
                }
                other => other,
            })
            .collect();
        cluster.image = Image::of_records(&renamed);
        let health = assess(&Facts {
            controllers: &BTreeMap::new(),
            node: BrokerId(1),
            image: &cluster.image,
            tables: &ConfigTables::default(),
            quorum: &cluster.quorum,
            brokers: &cluster.brokers,
            min_isr: &|_| min_isr,
        });
        let found = health.problems.first().map(|it| &it.message);
        assert_eq!(found.is_some(), expected.is_some(), "{found:?}");
        assert!(
            found
                .zip(expected)
                .is_none_or(|(it, part)| it.contains(part))
        );
    }
}

#[test]
fn a_registry_outage_is_a_problem_but_a_rolling_start_is_not() {
    let mut cluster = Cluster::new(&[(ALL, ALL)]);
    cluster.status(1).registry = Some(Ok(()));
    cluster.status(2).registry = Some(Ok(()));
    assert_eq!(cluster.problems(), ["schema-registry"]);
    assert!(cluster.health().is_healthy());
    cluster.status(3).registry = Some(Err("no memory".to_owned()));
    assert!(!cluster.health().is_healthy());
    cluster.status(3).registry = Some(Ok(()));
    assert!(cluster.problems().is_empty());
}

#[test]
fn an_older_broker_is_a_problem_once_a_rule_needs_a_newer_one() {
    let mut cluster = Cluster::new(&[(ALL, ALL)]);
    for id in [1, 2] {
        cluster.status(id).version = Some("0.3.0".to_owned());
    }
    cluster.status(3).version = None;
    let feature = crate::controller::RECORDS_VERSION.to_owned();
    cluster.image.features.insert(feature, 5);
    assert!(cluster.problems().is_empty());
    let defaults = crate::records::ConfigResource {
        kind: crate::records::ResourceKind::Broker,
        name: String::new(),
    };
    let values = [("milena.acl.group.ops".to_owned(), "User:a".to_owned())];
    cluster
        .image
        .configs
        .insert_mut(defaults, std::sync::Arc::new(values.into()));
    assert_eq!(cluster.problems(), ["rules-ignored"]);
}

fn raised(kind: Kind, node: i32) -> Problem {
    Problem::new(Severity::Critical, kind, "it fails".to_owned(), "fix it").on(BrokerId(node))
}

#[test]
fn a_raised_problem_blocks_only_a_restart_that_would_fail() {
    let mut cluster = Cluster::new(&[(ALL, ALL)]);
    cluster.status(1).problems = vec![raised(Kind::ObjectStore, 1)];
    cluster.status(2).problems = vec![raised(Kind::RestartWouldFail, 2)];
    assert_eq!(cluster.problems(), ["object-store", "restart-would-fail"]);
    assert_eq!(cluster.blockers(), ["", "restart-would-fail", ""]);
}

#[test]
fn another_broker_reports_the_certificate_of_one_that_accepts_no_connection() {
    let mut cluster = Cluster::new(&[]);
    for id in [1, 2] {
        cluster.status(id).recorded = vec![raised(Kind::RestartWouldFail, 3)];
    }
    assert!(
        cluster.health().is_healthy(),
        "the broker itself knows better"
    );
    cluster.brokers.remove(&BrokerId(3));
    assert_eq!(
        cluster.problems(),
        ["broker-unresponsive", "restart-would-fail"]
    );
}

#[test]
fn a_problem_starts_when_the_first_broker_recorded_it() {
    let mut cluster = Cluster::new(&[(ALL, &[1, 2])]);
    let problem = cluster.health().problems.remove(0);
    assert_eq!(problem.since, None);
    for (id, time) in [(1, 20), (2, 10)] {
        let since = Some(Timestamp(time));
        cluster.status(id).recorded = vec![Problem {
            since,
            ..problem.clone()
        }];
    }
    assert_eq!(cluster.health().problems[0].since, Some(Timestamp(10)));
}

#[test]
fn the_explanation_of_a_partition_has_its_raised_problems() {
    let mut cluster = Cluster::new(&[(ALL, ALL)]);
    cluster.status(2).problems = vec![raised(Kind::CompactionStopped, 2)];
    assert!(cluster.explain().ends_with("; it fails\nfix it\n"));
}
