//! Keys of idempotent producers and transactions.

use super::entry::{boolean, int, short};
use crate::config_key::ConfigKey;

pub(super) const KEYS: &[ConfigKey] = &[
    int("producer.id.expiration.ms", "86400000")
        .at_least(1)
        .cluster_wide()
        .doc("How long a partition retains the state of an idle producer for duplicate detection, in milliseconds. Keep it above the producers' `delivery.timeout.ms`; lower it if many short-lived producers use too much memory."),
    int("producer.id.expiration.check.interval.ms", "600000")
        .at_least(1)
        .doc("How often partitions are checked for expired producer state, in milliseconds.")
        .deviates("This check runs together with the retention check, at the shorter of this interval and `log.retention.check.interval.ms`."),
    int("transactional.id.expiration.ms", "604800000")
        .at_least(1)
        .doc("How long the transaction coordinator retains an unused transactional id, in milliseconds."),
    int("transaction.max.timeout.ms", "900000")
        .at_least(1)
        .doc("The maximum `transaction.timeout.ms` that a producer may request, in milliseconds. It bounds how long an open transaction can block `read_committed` consumers."),
    int("transaction.state.log.num.partitions", "50")
        .at_least(1)
        .doc("The number of partitions of `__transaction_state`. A transactional id is mapped to a partition by its hash, so do not change this after the topic has been created."),
    short("transaction.state.log.replication.factor", "1")
        .at_least(1)
        .doc("The replication factor of `__transaction_state`, used when the topic is created.")
        .deviates("Defaults to 3, as in Kafka, if the configuration names other nodes; otherwise to 1, as in Kafka's quick-start file."),
    int("transaction.state.log.min.isr", "1")
        .at_least(1)
        .doc("The `min.insync.replicas` of `__transaction_state`.")
        .deviates("Defaults to 2, as in Kafka, if the configuration names other nodes; otherwise to 1, as in Kafka's quick-start file."),
    int("transaction.state.log.segment.bytes", "104857600")
        .at_least(1)
        .doc("The segment size of `__transaction_state`, in bytes. Smaller segments are compacted sooner, so coordinators load faster."),
    int("transaction.state.log.load.buffer.size", "5242880")
        .at_least(1)
        .doc("The size of each read, in bytes, when a transaction coordinator loads a partition of `__transaction_state`."),
    int(
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        "10000",
    )
    .at_least(1)
    .doc("How often the coordinator checks for timed-out transactions and aborts them, in milliseconds."),
    int(
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        "3600000",
    )
    .at_least(1)
    .doc("How often the coordinator removes expired transactional ids, in milliseconds."),
    boolean("transaction.partition.verification.enable", "true")
        .cluster_wide()
        .doc("Whether the partition leader verifies with the coordinator that the partition is part of a transaction before it appends the transaction's first batch. Verification prevents hanging transactions."),
    boolean("transaction.two.phase.commit.enable", "false")
        .at_start_here()
        .doc("Whether producers may take part in an externally coordinated two-phase commit (KIP-939). Such transactions have no timeout.")
        .deviates("Kafka 4.4 cannot keep a prepared transaction yet."),
    int("add.partitions.to.txn.retry.backoff.ms", "20")
        .at_least(1)
        .doc("The backoff before the broker retries adding a partition to a transaction, in milliseconds."),
    int("add.partitions.to.txn.retry.backoff.max.ms", "100")
        .at_least(0)
        .doc("The maximum total time for which the broker retries adding a partition to a transaction, in milliseconds."),
];
