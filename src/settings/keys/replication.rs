//! Keys of replication: the ISR, replica fetchers, leader election and broker sessions.

use super::entry::{MILENA_SPECIFIC, SEVERAL_NODES, boolean, int, list, long, unset};
use crate::config_key::{ConfigKey, ConfigType};

/// The only replica selector class with a built-in equivalent.
const RACK_AWARE: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

pub(super) const KEYS: &[ConfigKey] = &[
    int("min.insync.replicas", "1")
        .at_least(1)
        .cluster_wide()
        .doc("The minimum ISR size at which produce requests with `acks=all` are accepted. With a replication factor of 3, set it to 2 so that acknowledged records survive the loss of a broker. A cluster stores the first value above 1 as the dynamic default for all brokers, which then overrides their files. Default for the topic key of the same name."),
    boolean("unclean.leader.election.enable", "false")
        .cluster_wide()
        .doc("Whether a replica outside the ISR may be elected leader when no other replica is available. The controller chooses the most complete one. This restores availability and loses the records that the replica lacks. Default for the topic key of the same name.")
        .deviates(SEVERAL_NODES),
    boolean("auto.leader.rebalance.enable", "true")
        .doc("Whether the controller periodically moves leadership back to each partition's preferred replica.")
        .deviates(SEVERAL_NODES),
    long("leader.imbalance.check.interval.seconds", "300")
        .at_least(1)
        .doc("How often the controller checks for partitions that are not led by their preferred replica, in seconds.")
        .deviates(SEVERAL_NODES),
    boolean("milena.balance.enable", "false")
        .cluster_wide()
        .doc("Whether the controller moves replicas by itself: it balances the cluster once after a broker has joined, and relieves a broker whose disks are 90% full. `milena balance status` shows its progress."),
    long("milena.balance.max.bytes.per.second", "52428800")
        .at_least(0)
        .cluster_wide()
        .doc("The rate at which each broker copies new replicas in a rebalance that `milena.balance.enable` starts, in bytes per second; 0 for no limit. It must exceed the rate at which the moving partitions are written."),
    long("replica.lag.time.max.ms", "30000")
        .doc("How long a follower may go without catching up with the leader before it is removed from the ISR, in milliseconds. A slow follower can delay `acks=all` requests for up to twice this time.")
        .deviates(SEVERAL_NODES),
    int("replica.socket.timeout.ms", "30000")
        .doc("How long a follower waits for a response from the leader, in milliseconds. Keep it above `replica.fetch.wait.max.ms`.")
        .deviates(SEVERAL_NODES),
    int("replica.socket.receive.buffer.bytes", "65536")
        .doc("In Kafka, the receive buffer size of a follower's socket, in bytes.")
        .deviates("Without effect: the operating system sizes the buffer."),
    int("replica.fetch.max.bytes", "1048576")
        .at_least(0)
        .doc("The maximum number of bytes per partition that a follower requests in one fetch. A first batch that is larger is still returned.")
        .deviates(SEVERAL_NODES),
    int("replica.fetch.response.max.bytes", "10485760")
        .at_least(0)
        .doc("The maximum number of bytes that a follower requests in one fetch, for all partitions together. If the data threads outnumber `num.replica.fetchers`, their fetchers divide it, down to `replica.fetch.max.bytes`. A first batch that is larger is still returned.")
        .deviates(SEVERAL_NODES),
    int("replica.fetch.wait.max.ms", "500")
        .doc("How long the leader holds a follower's fetch while fewer than `replica.fetch.min.bytes` are available, in milliseconds. Keep it below `replica.lag.time.max.ms`.")
        .deviates(SEVERAL_NODES),
    int("replica.fetch.min.bytes", "1")
        .doc("The number of bytes that a follower's fetch waits for. A larger value means fewer fetches and higher `acks=all` latency.")
        .deviates(SEVERAL_NODES),
    int("replica.fetch.backoff.ms", "1000")
        .at_least(0)
        .doc("How long a follower waits before it retries a failed fetch, in milliseconds.")
        .deviates(SEVERAL_NODES),
    int("num.replica.fetchers", "1")
        .at_least(1)
        .cluster_wide()
        .doc("The number of fetchers, each with its own connection, that replicate from each leader broker. It is rounded up to a multiple of `milena.data.threads`, because each data thread fetches for its own partitions. Increase it if followers lag although network and disks have capacity.")
        .deviates(SEVERAL_NODES),
    unset("num.replica.alter.log.dirs.threads", ConfigType::Int)
        .at_least(1)
        .doc("The number of replicas that are moved between log directories concurrently. Defaults to the number of log directories.")
        .deviates("Moves run on the disk threads of their directories, not on dedicated threads."),
    long("replica.high.watermark.checkpoint.interval.ms", "5000")
        .doc("How often the high watermark of each partition is checkpointed, in milliseconds."),
    unset("replica.selector.class", ConfigType::String)
        .one_of(&["", RACK_AWARE])
        .doc("Selects the replica that consumers fetch from. By default that is the leader; with Kafka's `RackAwareReplicaSelector` it is an in-sync replica whose `broker.rack` equals the consumer's `client.rack`. Use it to reduce traffic between zones.")
        .deviates("Other Java classes cannot be loaded."),
    int("controller.socket.timeout.ms", "30000")
        .doc("In Kafka, how long the controller waits for a broker's response, in milliseconds.")
        .deviates("Without effect: the controller sends no requests to brokers."),
    int("broker.heartbeat.interval.ms", "2000")
        .doc("How often a broker sends a heartbeat to the controller, in milliseconds.")
        .deviates("Applies only to multi-node clusters, and is capped at a third of `broker.session.timeout.ms`."),
    int("broker.session.timeout.ms", "9000")
        .doc("How long a broker may go without a heartbeat before the controller fences it and elects new leaders, in milliseconds. A shorter timeout fails over sooner when a broker hangs or is cut off, and tolerates shorter pauses.")
        .deviates("Applies only to multi-node clusters. A broker whose heartbeat connection closes is fenced after 300 ms."),
    int("initial.broker.registration.timeout.ms", "60000")
        .doc("How long a starting broker retries its registration with the controller before it exits, in milliseconds.")
        .deviates("Applies only while the controllers belong to another cluster or the `node.id` is in use; the broker waits indefinitely for an unreachable controller."),
    long("milena.mirror.memory.bytes", "67108864")
        .at_least(1 << 20)
        .doc("The memory for the records that all mirrors together have fetched and not yet stored, in bytes. A batch that is larger is still fetched, up to `socket.request.max.bytes`.")
        .deviates(MILENA_SPECIFIC),
    list("milena.mirror.aws.credentials", "")
        .doc("The sources of this broker's AWS credentials with which mirrors may log in to Amazon MSK: `environment`, `web-identity`, `container` or `instance`. Whoever may create a mirror can then act as that identity towards MSK.")
        .deviates(MILENA_SPECIFIC),
    list("milena.mirror.kerberos.keytabs", "")
        .doc("The paths of the keytabs on this broker with which mirrors may log in to their sources. Whoever may create a mirror can then act as any principal in them.")
        .deviates(MILENA_SPECIFIC),
    boolean("follower.fetch.last.tiered.offset.enable", "false")
        .cluster_wide()
        .doc("Whether an empty follower starts replicating after the last offset in remote storage.")
.deviates("Without effect: a follower whose log ends below the leader's local log always resumes at the end of remote storage."),
];
