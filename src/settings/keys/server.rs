//! General node keys: identity, threads, request handling and topic creation. Read by
//! `config::server_config`.

use super::entry::{NO_POOL, NO_PURGATORY, boolean, class, int, list, long, unset};
use crate::config_key::{ConfigKey, ConfigType};

pub(super) const KEYS: &[ConfigKey] = &[
    list("process.roles", "broker,controller")
        .list_of(&["broker", "controller"])
        .doc("The roles of this node: a `broker` stores partitions and serves clients, and a `controller` takes part in the metadata quorum. A node can have both.")
        .deviates("Defaults to `broker,controller`; Kafka has no default."),
    int("node.id", "1")
        .at_least(0)
        .aliases(&[("broker.id", 1)])
        .doc("The id of this node. It must be unique in the cluster, and it is recorded in the node's data directories, so it cannot change later.")
        .deviates("Defaults to 1; Kafka has no default."),
    int("broker.id", "-1")
        .doc("The former name of `node.id`, deprecated in Kafka. If both are set, they must be equal."),
    unset("broker.rack", ConfigType::String)
        .doc("The rack or availability zone of this broker. Set it on all brokers to spread the replicas of each partition across racks. Clients receive it in Metadata responses."),
    int("num.network.threads", "3")
        .at_least(1)
        .cluster_wide()
        .doc("In Kafka, the number of network threads per listener.")
        .deviates(NO_POOL),
    int("num.io.threads", "8")
        .at_least(1)
        .cluster_wide()
        .doc("In Kafka, the number of request handler threads.")
        .deviates(NO_POOL),
    int("background.threads", "10")
        .at_least(1)
        .cluster_wide()
        .doc("In Kafka, the number of threads for deletion and other background tasks.")
        .deviates(NO_POOL),
    int("queued.max.requests", "500")
        .at_least(1)
        .doc("In Kafka, the maximum number of requests that wait for a handler thread.")
        .deviates("Without effect: `milena.requests.per.connection.max` and `queued.max.request.bytes` provide backpressure."),
    long("queued.max.request.bytes", "268435456")
        .doc("The memory budget for the requests of all connections, in bytes, charged as the bytes arrive, plus 512 bytes for each array element. Requests of other brokers are not charged. A request that needs more than is still free must wait, and a connection that stalls in mid-request while others wait is closed. Unread responses and long-polling requests have a second budget of the same size; when it is exceeded, connections that hold it without progress are closed. 0 or less means no limit.")
        .deviates("Defaults to an eighth of `milena.memory.bytes`, at most 256 MiB and at least `socket.request.max.bytes`, so that memory is bounded; Kafka has no limit."),
    int("request.timeout.ms", "30000")
        .doc("How long this broker waits for a response from another broker, in milliseconds.")
        .deviates("Applies only to requests between transaction coordinators and partition leaders. Followers use `replica.socket.timeout.ms`, and requests to the controller time out after 30 s."),
    int("max.request.partition.size.limit", "2000")
        .at_least(1)
        .doc("The maximum number of partitions in one DescribeTopicPartitions response."),
    int("fetch.max.bytes", "57671680")
        .at_least(1024)
        .doc("The maximum number of record bytes in a Fetch response, regardless of the consumer's own limit. A first batch that is larger is still returned."),
    int("max.incremental.fetch.session.cache.slots", "1000")
        .at_least(0)
        .doc("The maximum number of incremental fetch sessions on each data thread. Consumers without a session send full Fetch requests. Increase it if the broker serves more consumers than this."),
    int("fetch.purgatory.purge.interval.requests", "1000")
        .doc("In Kafka, the number of completed Fetch requests after which the purgatory is purged.")
        .deviates(NO_PURGATORY),
    int("producer.purgatory.purge.interval.requests", "1000")
        .doc("In Kafka, the number of completed Produce requests after which the purgatory is purged.")
        .deviates(NO_PURGATORY),
    int("delete.records.purgatory.purge.interval.requests", "1")
        .doc("In Kafka, the number of completed DeleteRecords requests after which the purgatory is purged.")
        .deviates(NO_PURGATORY),
    int("share.fetch.purgatory.purge.interval.requests", "1000")
        .doc("In Kafka, the number of completed ShareFetch requests after which the purgatory is purged.")
        .deviates(NO_PURGATORY),
    int("num.partitions", "1")
        .at_least(1)
        .doc("The number of partitions of a topic that is created automatically, or by a request without a partition count."),
    int("default.replication.factor", "1")
        .between(1, 32767)
        .doc("The replication factor of a topic that is created automatically, or by a request without a replication factor. Use 3 in a production cluster."),
    boolean("auto.create.topics.enable", "true")
        .doc("Whether a Metadata request for a topic that does not exist creates the topic, provided that the client allows it. Disable it to keep misspelled names from creating topics."),
    boolean("delete.topic.enable", "true")
        .doc("Whether topics can be deleted with DeleteTopics requests."),
    boolean("controlled.shutdown.enable", "true")
        .doc("In Kafka, whether a broker transfers its partition leaderships before it shuts down.")
        .deviates("Without effect: shutdown is always controlled."),
    class("create.topic.policy.class.name")
        .doc("In Kafka, a class that validates topic creation requests."),
    class("alter.config.policy.class.name")
        .doc("In Kafka, a class that validates configuration changes."),
    list("config.providers", "")
        .doc("The names of the providers that resolve `${NAME:PATH:KEY}` in other values; `config.providers.NAME.class` selects each one. Use them to keep secrets out of the configuration file.")
        .deviates("Only Kafka's file, directory and environment variable providers are supported. An unresolvable reference is an error, and so is any reference in a dynamic change."),
];
