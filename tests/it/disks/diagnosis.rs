//! What the health check and `milena why partition` report about a full or hanging disk in a
//! cluster.

use std::cell::RefCell;
use std::time::Duration;

use milena::broker::EmbeddedCluster;
use milena::client::{Admin, Client};
use milena::model::health::Kind;
use milena::model::{Explained, Explanation};

use super::*;
use crate::binary::TIMEOUT;

/// Three brokers with a machine each, and the partition `t-0` on all of them.
struct Cluster {
    brokers: EmbeddedCluster,
    machines: Vec<Machine>,
    leader: i32,
}

impl Cluster {
    async fn start() -> Cluster {
        let machines = RefCell::new(Vec::new());
        let environment = || {
            let machine = Machine::new();
            let disk = Arc::new(machine.disk.clone());
            machines.borrow_mut().push(machine);
            Environment {
                disk,
                ..Environment::system()
            }
        };
        let settings = [
            ("log.dirs", "/a"),
            ("milena.data.threads", "1"),
            ("replica.lag.time.max.ms", "2000"),
        ];
        let brokers = EmbeddedCluster::spawn(3, &settings, environment).await;
        let brokers = brokers.expect("start the cluster");
        let first = brokers.broker(1).expect("a running broker");
        first.create_topic("t", 1, &[]).await.expect("create");
        let leader = first.image().topic("t").expect("the topic").partitions[0].leader;
        let cluster = Cluster {
            brokers,
            machines: machines.take(),
            leader: leader.0,
        };
        let first_write = async {
            while cluster.write().await.is_none() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let written = tokio::time::timeout(TIMEOUT, first_write).await;
        written.expect("the partition accepts writes");
        cluster
    }

    fn machine(&self, id: i32) -> &Machine {
        &self.machines[usize::try_from(id - 1).expect("a broker id")]
    }

    /// Writes a record at the leader, and returns `None` unless it is acknowledged soon.
    async fn write(&self) -> Option<()> {
        let partition = self.brokers.broker(self.leader)?.partition("t", 0);
        let sent = partition.send("x".repeat(10_000));
        let sent = tokio::time::timeout(Duration::from_millis(500), sent).await;
        sent.ok()?.ok().map(drop)
    }

    fn admin(&self) -> Admin {
        let client = Client::new(self.brokers.bootstrap_servers());
        client.and_then(|client| client.admin()).expect("a client")
    }
}

/// Returns the first explanation of `t-0` that contains `text`, or else the last one.
async fn explanation_with(admin: &Admin, text: &str) -> Explanation {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        let explanation = admin.explain(Explained::Partition("t".to_owned(), 0)).await;
        let explanation = explanation.unwrap_or_default();
        if explanation.present.contains(text) || tokio::time::Instant::now() > deadline {
            return explanation;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn problem_kinds(admin: &Admin) -> Vec<String> {
    let problems = admin.cluster_health().await.unwrap_or_default().problems;
    problems.into_iter().map(|problem| problem.kind).collect()
}

#[tokio::test]
async fn a_follower_with_a_full_disk_is_not_reported_as_lagging() {
    let cluster = Cluster::start().await;
    let follower = cluster.leader % 3 + 1;
    cluster.machine(follower).a.limit_space(Some(0));
    cluster.write().await;
    let admin = cluster.admin();
    let leader_and_other = format!("ISR [{}, {}];", cluster.leader, follower % 3 + 1);
    let state = explanation_with(&admin, &leader_and_other).await;
    let full = format!("broker {follower} has its replica on a full disk");
    assert!(state.present.contains(&full), "{state:?}");
    assert!(state.advice.is_some_and(|it| it.starts_with("free space")));
    let kinds = problem_kinds(&admin).await;
    assert!(
        kinds.iter().any(|it| it == Kind::DiskFull.name()),
        "{kinds:?}"
    );

    cluster.machine(follower).a.limit_space(None);
    let state = explanation_with(&admin, "all replicas are in sync").await;
    assert!(
        state.present.ends_with("all replicas are in sync"),
        "{state:?}"
    );
    cluster.brokers.stop().await.expect("stop the cluster");
}

#[tokio::test]
async fn a_leader_whose_disk_hangs_is_reported_by_the_other_brokers() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader;
    cluster.machine(leader).disk.hang("/a");
    let written = cluster.write().await;
    let admin = cluster.admin();
    let silent = format!("broker {leader} does not respond");
    let state = explanation_with(&admin, &silent).await;
    let kinds = problem_kinds(&admin).await;
    cluster.machine(leader).disk.go_on("/a");
    assert_eq!(written, None);
    assert!(state.present.contains(&silent), "{state:?}");
    let failed = [Kind::BrokerUnresponsive.name(), Kind::BrokerFenced.name()];
    assert!(kinds.iter().any(|it| failed.contains(&&**it)), "{kinds:?}");
    cluster.brokers.stop().await.expect("stop the cluster");
}
