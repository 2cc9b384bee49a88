//! Keys of the metadata quorum and its log.
//!
//! Keys that are specific to KRaft's pull-based replication or its segment files have no effect.

use super::entry::{boolean, int, list, long, unset};
use crate::config_key::{ConfigKey, ConfigType};

const OWN_FILES: &str = "Without effect: the metadata log uses Milena's own file format and is truncated after snapshots.";

const PUSH_REPLICATION: &str = "Without effect: the quorum leader pushes new entries immediately, and sends snapshots in chunks of 1 MiB.";

pub(super) const KEYS: &[ConfigKey] = &[
    list("controller.quorum.voters", "")
        .doc("The voters of the controller quorum: `id@host:port`, comma-separated. Use the same list on every voter."),
    list("controller.quorum.bootstrap.servers", "")
        .doc("The controller addresses through which a node that is not a voter discovers the quorum: `host:port`, comma-separated."),
    boolean("controller.quorum.auto.join.enable", "false")
        .doc("Whether a new controller becomes a voter as soon as it has caught up with the metadata log. If false, promote it with `kafka-metadata-quorum add-controller`."),
    int("controller.quorum.election.timeout.ms", "1000")
        .at_least(0)
        .doc("How long a voter waits for the outcome of an election before it starts another, in milliseconds.")
        .deviates("If the key is not set, 100 applies. The timeout grows with the measured delays, and after failed elections."),
    int("controller.quorum.election.backoff.max.ms", "1000")
        .at_least(0)
        .doc("The maximum random delay before an election, in milliseconds.")
        .deviates("If the key is not set, 120 applies."),
    int("controller.quorum.fetch.timeout.ms", "2000")
        .at_least(0)
        .doc("How long a voter goes without contact with the leader before it becomes a candidate, in milliseconds.")
        .deviates("If the key is not set, 700 applies. The timeout grows while the leader's heartbeats arrive late."),
    int("controller.quorum.fetch.max.bytes", "1048576")
        .at_least(1)
        .doc("In Kafka, the maximum size of a fetch from the metadata log, in bytes.")
        .deviates(PUSH_REPLICATION),
    int("controller.quorum.fetch.snapshot.max.bytes", "1048576")
        .at_least(1)
        .doc("In Kafka, the maximum size of one fetch of a metadata snapshot, in bytes.")
        .deviates(PUSH_REPLICATION),
    int("controller.quorum.append.linger.ms", "25")
        .at_least(0)
        .doc("In Kafka, how long the quorum leader accumulates records before it writes them, in milliseconds.")
        .deviates("Without effect: changes that arrive during one write are batched into the next."),
    int("controller.quorum.request.timeout.ms", "2000")
        .at_least(0)
        .doc("The timeout of a vote, a heartbeat or a query to a controller, in milliseconds.")
        .deviates("The timeout grows with the measured delays."),
    int("controller.quorum.retry.backoff.ms", "20")
        .at_least(0)
        .doc("The backoff before a failed connection to a controller is retried, in milliseconds.")
        .deviates("Repeated failures raise it to ten times this value."),
    unset("metadata.log.dir", ConfigType::String)
        .doc("The directory of the metadata log. Defaults to the first entry of `log.dirs`. Put it on a separate disk to isolate the quorum from partition I/O."),
    long("metadata.log.max.record.bytes.between.snapshots", "20971520")
        .at_least(1)
        .doc("The number of bytes appended to the metadata log after which a new snapshot is taken."),
    long("metadata.log.max.snapshot.interval.ms", "3600000")
        .at_least(0)
        .doc("The time after which a new snapshot is taken if the metadata log has new records, in milliseconds. 0 disables time-based snapshots."),
    int("metadata.log.segment.bytes", "1073741824")
        .at_least(8_388_608)
        .doc("In Kafka, the maximum size of a metadata log segment, in bytes.")
        .deviates(OWN_FILES),
    long("metadata.log.segment.ms", "604800000")
        .doc("In Kafka, the age at which the metadata log rolls a new segment, in milliseconds.")
        .deviates(OWN_FILES),
    long("metadata.max.retention.bytes", "104857600")
        .doc("In Kafka, the combined size of the metadata log and its snapshots above which old ones are deleted, in bytes.")
        .deviates(OWN_FILES),
    long("metadata.max.retention.ms", "604800000")
        .doc("In Kafka, how long metadata log segments and snapshots are retained, in milliseconds.")
        .deviates(OWN_FILES),
    int("metadata.max.idle.interval.ms", "500")
        .at_least(0)
        .doc("In Kafka, how often an idle controller writes a no-op record, in milliseconds.")
        .deviates("Without effect: an idle quorum writes nothing."),
];
