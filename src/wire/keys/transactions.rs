//! Keys of producers' ids and of transactions.

use super::entry::{boolean, int, short};
use crate::model::config_key::ConfigKey;

/// The keys.
pub(super) const KEYS: &[ConfigKey] = &[
    int("producer.id.expiration.ms", "86400000")
        .at_least(1)
        .cluster_wide()
        .doc("How long a partition remembers an idle producer, to know its duplicates."),
    int("producer.id.expiration.check.interval.ms", "600000")
        .at_least(1)
        .doc("How often partitions are looked through for such producers.")
        .deviates("They are looked through together with retention: whichever of this and `log.retention.check.interval.ms` is shorter sets the pace of both."),
    int("transactional.id.expiration.ms", "604800000")
        .at_least(1)
        .doc("How long an unused transactional id is kept."),
    int("transaction.max.timeout.ms", "900000")
        .at_least(1)
        .doc("The longest timeout a transaction may ask for."),
    int("transaction.state.log.num.partitions", "50")
        .at_least(1)
        .doc("Partitions of `__transaction_state`; it must not change later."),
    short("transaction.state.log.replication.factor", "1")
        .at_least(1)
        .doc("Replicas of `__transaction_state`.")
        .deviates("Default 3 where the configuration names other nodes, as in Kafka; else 1, as in its quick-start file."),
    int("transaction.state.log.min.isr", "1")
        .at_least(1)
        .doc("How many replicas of `__transaction_state` must be in sync for a write.")
        .deviates("Default 2 where the configuration names other nodes, as in Kafka; else 1, as in its quick-start file."),
    int("transaction.state.log.segment.bytes", "104857600")
        .at_least(1)
        .doc("Segment size of `__transaction_state`."),
    int("transaction.state.log.load.buffer.size", "5242880")
        .at_least(1)
        .doc("Bytes read at once when a coordinator loads its transactions."),
    int(
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        "10000",
    )
    .at_least(1)
    .doc("How often transactions are looked through for those out of time."),
    int(
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        "3600000",
    )
    .at_least(1)
    .doc("How often transactional ids are looked through for expired ones."),
    boolean("transaction.partition.verification.enable", "true")
        .cluster_wide()
        .doc(
            "Whether a partition asks the coordinator before it takes a transaction's first batch.",
        ),
    boolean("transaction.two.phase.commit.enable", "false")
        .at_start_here()
        .doc("Whether a producer's own store may decide its transactions, which then have no timeout (KIP-939).")
        .deviates("Kafka 4.4 does not keep a prepared transaction yet."),
    int("add.partitions.to.txn.retry.backoff.ms", "20")
        .at_least(1)
        .doc("The wait before adding a partition to a transaction is tried again."),
    int("add.partitions.to.txn.retry.backoff.max.ms", "100")
        .at_least(0)
        .doc("How long adding a partition to a transaction is tried at most."),
];
