//! A share group on a single node that loses unflushed records, or part of a file.

use std::collections::BTreeMap;
use std::time::Duration;

use super::client::{Client, Topic};
use super::init_logging;
use super::share_requests::{self as requests, Member, retry};
use crate::broker::BrokerHandle;
use crate::simulation::{Node, Simulation};
use milena_config::ServerConfig;

struct Queue {
    simulation: Simulation,
    node: Node,
    broker: BrokerHandle,
    topic: Topic,
}

fn config() -> ServerConfig {
    ServerConfig::embedded(&[("listeners", "PLAINTEXT://broker-1:9092")]).unwrap()
}

impl Queue {
    /// Starts a node whose group has begun at the end of an empty topic. Only that topic flushes
    /// each record.
    async fn start(simulation: Simulation) -> Queue {
        init_logging(&simulation);
        let mut node = simulation.node("broker-1");
        let broker = node.start(config()).await.unwrap();
        let name = "jobs";
        let settings = [("flush.messages", "1")];
        broker.create_topic(name, 1, &settings).await.unwrap();
        let id = broker.image().topic(name).unwrap().id;
        let queue = Queue {
            simulation,
            node,
            broker,
            topic: Topic { name, id },
        };
        let found = queue.client().find_coordinator(requests::GROUP).await;
        assert_eq!(found, Ok(0));
        assert!(queue.consume().await.is_empty());
        queue
    }

    fn client(&self) -> Client {
        Client::new(&self.simulation, "client", 1)
    }

    async fn produce(&self, value: u64) {
        let client = self.client();
        retry("produce", async || {
            let records = [(None, value)];
            let now = self.simulation.now();
            let result = client.produce(self.topic, 0, &records, now, None).await;
            matches!(result, Ok((0, _))).then_some(())
        })
        .await;
    }

    /// Accepts the available records, and returns their values.
    async fn consume(&self) -> Vec<u64> {
        let mut member = Member::join(self.client(), "member".to_owned(), self.topic, 1).await;
        let acquired = member.acquire(0).await;
        assert!(acquired.is_empty() || member.accept(0, acquired.keys().copied()).await);
        member.leave().await;
        acquired.into_values().collect()
    }
}

#[test]
fn a_power_loss_does_not_move_the_start_of_a_new_share_group() {
    for seed in 0..4 {
        Simulation::run(seed, async |simulation| {
            let mut queue = Queue::start(simulation).await;
            queue.produce(1).await;
            queue.node.lose_power().await;
            queue.broker = queue.node.start(config()).await.unwrap();
            assert_eq!(queue.consume().await, [1]);
        });
    }
}

#[test]
fn an_idle_share_group_moves_back_when_a_file_was_cut_during_a_clean_stop() {
    Simulation::run(1, async |simulation| {
        let mut queue = Queue::start(simulation).await;
        queue.produce(1).await;
        let mut files = queue.node.files().into_iter();
        let (path, first_batch) = files
            .find(|(path, _)| path.ends_with("jobs-0/00000000000000000000.log"))
            .unwrap();
        queue.produce(2).await;
        assert_eq!(queue.consume().await, [1, 2]);
        queue.broker.stop().await.unwrap();

        queue.node.write_file(&path, &first_batch);
        queue.broker = queue.node.start(config()).await.unwrap();
        queue.produce(3).await;
        queue.simulation.pass(Duration::from_secs(1)).await;
        let lag = requests::lag(&queue.client()).await;
        assert_eq!(lag, BTreeMap::from([(0, 1)]));
        assert_eq!(queue.consume().await, [3]);
    });
}
