//! Our own keys, all beginning with `milena.`: what Kafka has no name for. Read by
//! `config::server_config`.
//!
//! Invariant: every limit of the data path that is not one of Kafka's keys stands here.

use super::entry::{int, long, string};
use crate::model::config_key::ConfigKey;

const OURS: &str = "A key of Milena's own.";

/// The keys.
pub(super) const KEYS: &[ConfigKey] = &[
    int("milena.data.threads", "0")
        .between(0, 1024)
        .doc("Event loops that serve connections and own partitions. 0 is one for every two cores.")
        .deviates(OURS),
    int("milena.disk.threads.per.log.dir", "4")
        .between(1, 256)
        .doc("Threads per log directory for what can block: flushes, cold reads, recovery, deletion.")
        .deviates(OURS),
    long("milena.disk.stall.timeout.ms", "20000")
        .at_least(0)
        .doc("How long a small write to a log or metadata directory may hang before the node gives up its leaderships and reports that it is not ready, until the write completes. 0 disables these probes.")
        .deviates(OURS),
    long("milena.unflushed.bytes.max", "268435456")
        .at_least(1_048_576)
        .doc("Bytes of a log directory that may be written but not yet on the disk while appends go straight to the page cache; above it they queue behind the directory's disk threads.")
        .deviates(OURS),
    int("milena.sendfile.bytes.min", "262144")
        .at_least(0)
        .doc("Ranges of a log from this size on go from the file to the socket without passing memory of this process; smaller ones are read and leave in one write.")
        .deviates(OURS),
    long("milena.decompressed.bytes.max", "268435456")
        .at_least(1_048_576)
        .doc("A produced batch that unpacks to more than this is refused. Unpacking streams, so this bounds work, not memory.")
        .deviates(OURS),
    int("milena.frame.stall.ms", "30000")
        .at_least(1)
        .doc("How long a request that has begun to arrive may take, beside a second for every KiB of it that has come; then its connection is closed. One that finds no memory waits as long for it, and a TLS handshake may take as long.")
        .deviates(OURS),
    int("milena.authentication.timeout.ms", "30000")
        .at_least(1)
        .doc("How long a client may take from its connection to the end of its authentication, where a listener asks for one.")
        .deviates(OURS),
    int("milena.write.stall.ms", "60000")
        .at_least(1)
        .doc("A connection is closed when its peer has answers to read and takes no byte for this long.")
        .deviates(OURS),
    int("milena.open.files.max", "4096")
        .at_least(64)
        .doc("Segment files kept open at once; beyond it the one used longest ago is closed.")
        .deviates(OURS),
    int("milena.requests.per.connection.max", "64")
        .between(1, 65_536)
        .doc("Requests of one connection that may be unanswered before its socket is not read any further.")
        .deviates(OURS),
    long("milena.request.bytes.per.connection.max", "33554432")
        .at_least(1)
        .doc("Bytes of one connection's unanswered requests before its socket is not read any further; one larger request is always taken.")
        .deviates(OURS),
    int("milena.groups.max", "100000")
        .at_least(1)
        .doc("Groups this broker coordinates at once; one more is refused, so that a client which invents group ids cannot take the memory of the others.")
        .deviates(OURS),
    int("milena.transactional.ids.max", "1000000")
        .at_least(1)
        .doc("Transactional ids this broker coordinates at once; one more is refused. They are forgotten after `transactional.id.expiration.ms`.")
        .deviates(OURS),
    long("milena.scrub.max.bytes.per.second", "8388608")
        .at_least(0)
        .doc("How fast each log directory's old segments are read and their checksums compared, to find what the medium has lost while a copy is left. Reads that were not in the page cache leave nothing in it. The default takes 1 TB in a day and a half and is a few percent of what a hard disk can do; 0 turns it off.")
        .deviates(OURS),
    long("milena.scrub.interval.ms", "604800000")
        .at_least(1)
        .doc("From the beginning of one round over all old segments to that of the next; a round that takes longer is followed by the next at once. A week, as is the practice with file systems that scrub: shorter than retention usually is, and long enough that the disk is mostly left alone.")
        .deviates(OURS),
    int("milena.shutdown.timeout.ms", "30000")
        .at_least(1)
        .doc("How long a stop waits for requests in progress before it closes their connections.")
        .deviates(OURS),
    string("milena.http.listener", "127.0.0.1:9404")
        .doc("Where metrics (`/metrics`) and health (`/health/live`, `/health/ready`) are served over HTTP to anybody who gets there: host:port, or nothing to turn it off. The port that is not chosen lies 312 above that of the first listener. One that cannot be opened is told in the log and tried again; the broker runs without. A broker inside another program has it only when this is set.")
        .deviates(OURS),
    int("milena.lag.interval.ms", "10000")
        .at_least(10)
        .doc("How often it is looked how far groups are behind, while `milena.http.listener` is open. The last ten commits that were seen decide whether one is told to have stopped or stalled.")
        .deviates(OURS),
    int("milena.metrics.partitions.max", "20000")
        .at_least(0)
        .doc("The most partitions, topics, and partitions that groups have committed offsets for, that metrics tell of one by one; `milena_metrics_left_out` says how many more there are.")
        .deviates(OURS),
    int("milena.slow.request.ms", "10000")
        .at_least(0)
        .doc("A request that takes longer is named in the log, a few in a second at most. Those that wait for something to happen, as a fetch does, are not slow. 0 turns it off.")
        .deviates(OURS),
];
