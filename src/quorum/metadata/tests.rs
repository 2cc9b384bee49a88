//! Tests the metadata actor with paused time and slow listeners.

use std::sync::Mutex;

use super::*;
use milena_metadata::MetadataRecord;

type EventLog = Arc<Mutex<Vec<String>>>;

/// Starts timed work for each change that creates a topic, and records when it received the change
/// and when the work finished.
struct Subscriber {
    name: &'static str,
    takes: Duration,
    events: EventLog,
    published: Arc<ArcSwap<Image>>,
}

impl Actor for Subscriber {
    type Context = Context<Self>;
}

impl Handler<MetadataChanged> for Subscriber {
    type Result = ();

    fn handle(&mut self, changed: MetadataChanged, _: &mut Context<Self>) {
        let name = self.name;
        let takes = self.takes;
        let events = Arc::clone(&self.events);
        let published = Arc::clone(&self.published);
        let topics: Vec<&str> = changed
            .delta
            .topics_created
            .iter()
            .map(|topic| &*topic.name)
            .collect();
        let topics = topics.join("+");
        let note = move |event: &str| {
            let seen = published.load().version;
            let line = format!("{name} {event} {topics}, readers see {seen}");
            events.lock().unwrap().push(line);
        };
        note("received");
        if changed.delta.topics_created.is_empty() || takes.is_zero() {
            return;
        }
        let unfinished = changed.unfinished;
        actix_rt::spawn(async move {
            tokio::time::sleep(takes).await;
            note("finished");
            drop(unfinished);
        });
    }
}

struct Subscribers {
    metadata: Addr<MetadataActor>,
    published: Arc<ArcSwap<Image>>,
    events: EventLog,
    subscribers: Vec<Addr<Subscriber>>,
}

#[derive(Message)]
#[rtype(result = "()")]
struct Leave;

impl Handler<Leave> for Subscriber {
    type Result = ();
    fn handle(&mut self, _: Leave, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}

/// Starts one instant subscriber in the first stage, and two with these delays in the second.
fn start(takes: [u64; 2]) -> Subscribers {
    tokio::time::pause();
    let published: Arc<ArcSwap<Image>> = Arc::default();
    let events = EventLog::default();
    let subscriber = |name, takes| {
        let subscriber = Subscriber {
            name,
            takes: Duration::from_millis(takes),
            events: Arc::clone(&events),
            published: Arc::clone(&published),
        };
        subscriber.start()
    };
    let subscribers = vec![
        subscriber("directories", 0),
        subscriber("host 1", takes[0]),
        subscriber("host 2", takes[1]),
    ];
    let stages = subscribers
        .chunks(1)
        .take(1)
        .chain(std::iter::once(&subscribers[1..]));
    let stages = stages.map(|stage| stage.iter().map(|r| r.clone().recipient()).collect());
    let metadata = MetadataActor::new(
        Arc::clone(&published),
        stages.collect(),
        PanicWatch::new("metadata", Arc::new(|_| {})),
    );
    Subscribers {
        metadata: metadata.start(),
        published,
        events,
        subscribers,
    }
}

/// A record that listeners receive but start no work for.
fn register(id: i32) -> MetadataRecord {
    MetadataRecord::RegisterBroker {
        id: milena_wire::model::BrokerId(id),
        incarnation: Uuid([7; 16]),
        broker_epoch: 1,
        endpoints: Vec::new(),
        rack: None,
        directories: Vec::new(),
    }
}

fn topic(number: u8, name: &str) -> MetadataRecord {
    MetadataRecord::Topic {
        name: name.to_owned(),
        id: Uuid([number; 16]),
    }
}

impl Subscribers {
    async fn commit(&self, index: u64, records: Vec<MetadataRecord>) {
        let records = records.into();
        self.metadata
            .send(Committed { index, records })
            .await
            .unwrap();
    }

    async fn published(&self, index: u64) {
        self.metadata.send(AwaitPublished(index)).await.unwrap();
    }

    fn events(&self) -> Vec<String> {
        std::mem::take(&mut *self.events.lock().unwrap())
    }
}

#[actix::test]
async fn stages_are_notified_in_order_and_publication_waits_for_their_work() {
    let subscribers = start([5, 2]);
    subscribers.commit(1, vec![topic(1, "a")]).await;
    assert_eq!(subscribers.published.load().version, 0);
    subscribers.published(1).await;
    assert_eq!(
        subscribers.events(),
        [
            "directories received a, readers see 0",
            "host 1 received a, readers see 0",
            "host 2 received a, readers see 0",
            "host 2 finished a, readers see 0",
            "host 1 finished a, readers see 0",
        ]
    );
    assert!(subscribers.published.load().topic("a").is_some());
}

#[actix::test]
async fn during_startup_delivery_continues_but_publication_waits_for_all_work() {
    let subscribers = start([600_000, 0]);
    subscribers.commit(1, vec![topic(1, "a")]).await;
    let begun = tokio::time::Instant::now();
    tokio::time::sleep(Duration::from_secs(300)).await;
    subscribers.commit(2, vec![register(1)]).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let events = subscribers.events();
    assert_eq!(events.last().unwrap(), "host 2 received , readers see 0");
    subscribers.published(2).await;
    assert_eq!(subscribers.published.load().version, 2);
    assert_eq!(begun.elapsed().as_secs(), 600);
}

#[actix::test]
async fn after_startup_slow_work_does_not_delay_later_changes() {
    let subscribers = start([600_000, 0]);
    subscribers.metadata.do_send(BrokerStarted);
    let begun = tokio::time::Instant::now();
    subscribers.commit(1, vec![topic(1, "slow")]).await;
    subscribers.commit(2, vec![register(1)]).await;
    subscribers.published(2).await;
    // The newer image includes the topic, but the topic's creator keeps waiting.
    assert!(subscribers.published.load().topic("slow").is_some());
    assert_eq!(begun.elapsed().as_millis(), 0);
    subscribers.published(1).await;
    assert_eq!(begun.elapsed().as_secs(), 600);
}

#[actix::test]
async fn a_slow_topic_is_published_after_the_timeout() {
    let subscribers = start([600_000, 0]);
    subscribers.metadata.do_send(BrokerStarted);
    subscribers.commit(1, vec![topic(1, "slow")]).await;
    tokio::time::sleep(PUBLICATION_DELAY_MAX - Duration::from_millis(1)).await;
    assert_eq!(subscribers.published.load().version, 0);
    tokio::time::sleep(Duration::from_millis(2)).await;
    assert_eq!(subscribers.published.load().version, 1);
}

#[actix::test]
async fn an_empty_delta_is_published_without_notifications() {
    let subscribers = start([0, 0]);
    subscribers.commit(1, Vec::new()).await;
    subscribers
        .commit(2, vec![MetadataRecord::ProducerIds { next: 1000 }])
        .await;
    subscribers.published(2).await;
    assert_eq!(subscribers.published.load().next_producer_id, 1000);
    assert_eq!(subscribers.events(), Vec::<String>::new());
}

#[actix::test]
async fn a_thousand_changes_in_one_entry_are_one_message_for_each_listener() {
    let subscribers = start([0, 0]);
    let mut records = vec![topic(1, "a")];
    records.extend((0..1000).map(|partition| MetadataRecord::Partition {
        topic_id: Uuid([1; 16]),
        partition,
        replicas: Vec::new(),
        directories: Vec::new(),
        isr: Vec::new(),
        leader: milena_wire::model::BrokerId(1),
        leader_epoch: 0,
        partition_epoch: 0,
    }));
    subscribers.commit(1, records).await;
    subscribers.published(1).await;
    subscribers.events();
    let moved = (0..1000).map(|partition| MetadataRecord::PartitionChange {
        topic_id: Uuid([1; 16]),
        partition,
        isr: None,
        leader: Some(milena_wire::model::BrokerId(2)),
        replicas: None,
    });
    subscribers.commit(2, moved.collect()).await;
    subscribers.published(2).await;
    assert_eq!(subscribers.events().len(), subscribers.subscribers.len());
}

#[actix::test]
async fn an_entry_below_the_current_version_is_ignored() {
    let subscribers = start([0, 0]);
    subscribers.commit(2, vec![topic(1, "a")]).await;
    subscribers.commit(1, vec![topic(2, "older")]).await;
    subscribers.published(2).await;
    assert!(subscribers.published.load().topic("older").is_none());
}

#[actix::test]
async fn a_stopped_listener_does_not_block_the_others() {
    let subscribers = start([0, 0]);
    subscribers.subscribers[0].send(Leave).await.unwrap();
    subscribers.commit(1, vec![topic(1, "a")]).await;
    subscribers.published(1).await;
    assert_eq!(subscribers.events().len(), 2);
    assert_eq!(subscribers.published.load().version, 1);
}

#[actix::test]
async fn a_snapshot_replaces_everything() {
    let subscribers = start([0, 0]);
    subscribers
        .commit(1, vec![topic(1, "old"), topic(2, "both")])
        .await;
    subscribers.published(1).await;
    subscribers.events();
    let records = vec![topic(2, "both"), topic(3, "new")].into();
    let snapshot = SnapshotInstalled { index: 9, records };
    subscribers.metadata.send(snapshot).await.unwrap();
    subscribers.published(9).await;
    let image = subscribers.published.load();
    assert!(image.topic("old").is_none() && image.topic("new").is_some());
    assert_eq!(
        subscribers.events()[0],
        "directories received new, readers see 1"
    );
}
