//! Creates, alters, fills and deletes topics.

use std::net::SocketAddr;
use std::time::Duration;

use milena::message;
use milena::protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, MetadataRequest,
    MetadataResponse, StrBytes, create_topics_request, incremental_alter_configs_request,
    metadata_request,
};
use serde_json::json;

use crate::Failure;
use crate::args::Args;
use crate::batch::{Seed, Shape};
use crate::failover::leader_address;
use crate::gate::{self, now_ns};
use crate::produce::warm_up;
use crate::stats;
use crate::wire::{self, Connection, TIMEOUT};

const ALREADY_EXISTS: i16 = 36;
const UNKNOWN_TOPIC: i16 = 3;
/// Partitions in one request of `fill`.
const FILLED_AT_ONCE: i32 = 100;

/// Returns a load's topic names: `topic=` itself or, with `topics=`, `topic-0` and so on.
pub(crate) fn names(args: &Args) -> Result<Vec<String>, Failure> {
    let topic = args.text("topic")?;
    Ok(match args.number("topics", 0)? {
        0 => vec![topic.to_owned()],
        count => (0..count).map(|index| format!("{topic}-{index}")).collect(),
    })
}

/// `topic= [topics=] partitions= [at_once=1] [config=key:value,…]`: creates `at_once` topics per
/// request, and waits until all their partitions have a leader before sending the next.
pub(crate) fn create(args: &Args) -> Result<(), Failure> {
    let (names, partitions) = (names(args)?, args.number("partitions", 1)?);
    let (configs, at_once) = (args.word("config", ""), args.number("at_once", 1usize)?);
    let mut connection = Connection::open(args.address()?, 1 << 16)?;
    let (begun, mut waits) = (now_ns(), Vec::new());
    let mut leader = None;
    for some in names.chunks(at_once.max(1)) {
        let since = now_ns();
        create_topics(&mut connection, some, partitions, configs)?;
        let pause = Duration::from_millis(20);
        let led_by = wait_for_leaders(&mut connection, some, partitions, pause)?;
        leader.get_or_insert(led_by);
        waits.push(now_ns() - since);
    }
    let taken_ms = (now_ns() - begun) as f64 / 1e6;
    gate::result(&json!({
        "partitions": partitions * i32::try_from(names.len())?, "create_ms": taken_ms,
        "answered": stats::summary(&mut waits), "leader": leader.map(|leader| leader.to_string()),
    }))
}

/// `topic= topics= brokers=host:port,…`: creates each topic through the next broker in turn.
/// Reports the time until every broker's metadata contains its leader.
pub(crate) fn propagation(args: &Args) -> Result<(), Failure> {
    let mut brokers = Vec::new();
    for address in args.text("brokers")?.split(',') {
        brokers.push(Connection::open(address.parse()?, 1 << 16)?);
    }
    let (count, mut waits) = (brokers.len(), Vec::new());
    for (number, name) in names(args)?.chunks(1).enumerate() {
        let since = now_ns();
        create_topics(&mut brokers[number % count], name, 1, "")?;
        for broker in &mut brokers {
            wait_for_leaders(broker, name, 1, Duration::from_millis(1))?;
        }
        waits.push(now_ns() - since);
    }
    gate::result(&stats::summary(&mut waits))
}

fn create_topics(
    connection: &mut Connection,
    names: &[String],
    partitions: i32,
    configs: &str,
) -> Result<(), Failure> {
    let configs: Vec<_> = pairs(configs)?
        .into_iter()
        .map(|(key, value)| {
            message!(create_topics_request::CreatableTopicConfig {
                name: StrBytes::from(key),
                value: Some(StrBytes::from(value)),
            })
        })
        .collect();
    let asked = names.iter().map(|topic| {
        message!(create_topics_request::CreatableTopic {
            name: StrBytes::from(topic.as_str()),
            num_partitions: partitions,
            // Use the broker's default.
            replication_factor: -1,
            configs: configs.clone(),
        })
    });
    let request = message!(CreateTopicsRequest {
        topics: asked.collect(),
        timeout_ms: 60_000,
    });
    let answer: CreateTopicsResponse = connection.ask(7, &request)?;
    let refused = answer.topics.iter().find(|topic| topic.error_code != 0);
    if let Some(refused) = refused.filter(|refused| refused.error_code != ALREADY_EXISTS) {
        return Err(format!("topic creation failed: {refused:?}").into());
    }
    Ok(())
}

fn pairs(text: &str) -> Result<Vec<(&str, &str)>, Failure> {
    let pairs = text.split(',').filter(|text| !text.is_empty());
    pairs
        .map(|pair| Ok(pair.split_once(':').ok_or("config=key:value,…")?))
        .collect()
}

fn metadata(connection: &mut Connection, names: &[String]) -> Result<MetadataResponse, Failure> {
    let asked = names.iter().map(|topic| {
        message!(metadata_request::MetadataRequestTopic {
            name: Some(StrBytes::from(topic.as_str())),
        })
    });
    let request = message!(MetadataRequest {
        topics: Some(asked.collect()),
        allow_auto_topic_creation: false,
    });
    connection.ask(9, &request)
}

/// Returns each partition of a topic with the address of its leader.
pub(crate) fn leaders(broker: SocketAddr, topic: &str) -> Result<Vec<(i32, SocketAddr)>, Failure> {
    let answer = metadata(&mut Connection::open(broker, 1 << 16)?, &[topic.to_owned()])?;
    let mut leaders = Vec::new();
    for partition in answer.topics.iter().flat_map(|topic| &topic.partitions) {
        let leader = answer
            .brokers
            .iter()
            .find(|it| it.node_id == partition.leader_id);
        let leader = leader.ok_or("a partition has no leader")?;
        let address = format!("{}:{}", leader.host, leader.port).parse()?;
        leaders.push((partition.partition_index, address));
    }
    Ok(leaders)
}

/// Waits until all partitions have a leader, and returns the first partition's.
fn wait_for_leaders(
    connection: &mut Connection,
    names: &[String],
    partitions: i32,
    pause: Duration,
) -> Result<SocketAddr, Failure> {
    let wanted = names.len() * usize::try_from(partitions)?;
    let begun = now_ns();
    let timeout_ns = u64::try_from(3 * TIMEOUT.as_nanos())?;
    while now_ns() - begun < timeout_ns {
        let answer = metadata(connection, names)?;
        let led = answer.topics.iter().flat_map(|topic| &topic.partitions);
        let led = led.filter(|partition| partition.error_code == 0 && partition.leader_id >= 0);
        if led.count() == wanted {
            return leader_address(&answer);
        }
        std::thread::sleep(pause);
    }
    Err(format!("{names:?} have no leaders").into())
}

/// Sets a topic's settings: `topic= config=key:value,…`.
pub(crate) fn alter(args: &Args) -> Result<(), Failure> {
    use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    const TOPIC: i8 = 2;
    let configs = pairs(args.text("config")?)?
        .into_iter()
        .map(|(key, value)| {
            message!(AlterableConfig {
                name: StrBytes::from(key),
                value: Some(StrBytes::from(value)),
            })
        });
    let topic = message!(AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: StrBytes::from(args.text("topic")?),
        configs: configs.collect(),
    });
    let request = message!(IncrementalAlterConfigsRequest {
        resources: vec![topic],
    });
    let mut connection = Connection::open(args.address()?, 1 << 16)?;
    let answer: IncrementalAlterConfigsResponse = connection.ask(1, &request)?;
    match answer.responses.iter().find(|one| one.error_code != 0) {
        Some(refused) => Err(format!("config change failed: {refused:?}").into()),
        None => gate::result(&json!({"altered": answer.responses.len()})),
    }
}

/// Deletes a topic: `topic=`.
pub(crate) fn delete(args: &Args) -> Result<(), Failure> {
    let topic = args.text("topic")?;
    let mut connection = Connection::open(args.address()?, 1 << 16)?;
    let request = message!(DeleteTopicsRequest {
        topic_names: vec![StrBytes::from(topic)],
        timeout_ms: 60_000,
    });
    let answer: DeleteTopicsResponse = connection.ask(5, &request)?;
    let refused = answer.responses.iter().find(|one| one.error_code != 0);
    match refused.filter(|refused| refused.error_code != UNKNOWN_TOPIC) {
        Some(refused) => Err(format!("{topic} was not deleted: {refused:?}").into()),
        None => gate::result(&json!({"deleted": topic})),
    }
}

/// Writes a batch of one record to each partition: `topic= [topics=] partitions= record_bytes=`.
pub(crate) fn fill(args: &Args) -> Result<(), Failure> {
    let (names, partitions) = (names(args)?, args.number("partitions", 1)?);
    let shape = Shape {
        records_max: 1,
        ..Shape::of(args)?
    };
    let (batch, _) = shape.build(&mut Seed::new(1))?;
    let mut connection = Connection::open(args.address()?, 1 << 16)?;
    let begun = now_ns();
    for topic in &names {
        for first in (0..partitions).step_by(FILLED_AT_ONCE as usize) {
            let last = partitions.min(first + FILLED_AT_ONCE);
            let batches: Vec<(i32, &[u8])> = (first..last).map(|part| (part, &batch[..])).collect();
            // A new topic rejects writes until its metadata has propagated. A retry gives the
            // partitions that accepted the first attempt a second batch.
            warm_up(&mut connection, &mut wire::produce_frame(topic, &batches))?;
        }
    }
    let taken_ms = (now_ns() - begun) as f64 / 1e6;
    let records = names.len() * usize::try_from(partitions)?;
    gate::result(&json!({"records": records, "fill_ms": taken_ms}))
}
