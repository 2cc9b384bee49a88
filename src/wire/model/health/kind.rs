//! The kinds of problems, each with its name and its runbook.
//!
//! Invariant: a released name never changes, because scripts and alerts depend on it.

macro_rules! kinds {
    ($($variant:ident = $name:literal, $runbook:literal;)*) => {
        /// The kind of a [`Problem`](super::Problem).
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum Kind {
            $($variant,)*
        }

        impl Kind {
            /// Every kind that this release raises.
            pub const ALL: &[Kind] = &[$(Kind::$variant,)*];

            /// Returns the name in output and in metrics.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Kind::$variant => $name,)*
                }
            }

            /// Returns the section of the manual that has the remedy.
            pub const fn runbook(self) -> &'static str {
                match self {
                    $(Kind::$variant => concat!("docs/", $runbook),)*
                }
            }
        }
    };
}

kinds! {
    StaleView = "stale-view", "operations/runbooks.md#the-quorum-is-lost";
    BrokerFenced = "broker-fenced", "operations/runbooks.md#a-replica-is-out-of-sync";
    BrokerUnresponsive = "broker-unresponsive", "operations/runbooks.md#a-replica-is-out-of-sync";
    BrokerNotReady = "broker-not-ready", "reference/health.md#readiness";
    Quorum = "quorum", "operations/runbooks.md#the-quorum-is-lost";
    Offline = "offline", "operations/runbooks.md#a-partition-is-offline";
    UnderMinIsr = "under-min-isr", "operations/runbooks.md#a-replica-is-out-of-sync";
    UnderReplicated = "under-replicated", "operations/runbooks.md#a-replica-is-out-of-sync";
    DiskFailed = "disk-failed", "operations/runbooks.md#a-disk-is-lost";
    DiskStalled = "disk-stalled", "reference/log-directories.md#hanging-directories";
    DiskFull = "disk-full", "operations/runbooks.md#a-disk-is-full";
    DiskNearlyFull = "disk-nearly-full", "operations/runbooks.md#a-disk-is-full";
    NoRedundancy = "no-redundancy", "reference/health.md#safe-to-stop";
    RecordsTruncated = "records-truncated", "operations/runbooks.md#records-were-truncated";
    WeakSettings = "weak-settings", "operations/balancing.md#changing-the-replication-factor";
    SchemaRegistry = "schema-registry", "reference/schema-registry.md#consistency";
    Reassignment = "reassignment", "operations/balancing.md#reassigning-partitions";
    Maintenance = "maintenance", "operations/cluster.md#maintenance-mode";
    LimitNearlyReached = "limit-nearly-reached", "operations/runbooks.md#a-limit-is-reached";
    LimitReached = "limit-reached", "operations/runbooks.md#a-limit-is-reached";
    CertificateExpiring = "certificate-expiring", "operations/security.md#rotating-certificates";
    CertificateInvalid = "certificate-invalid", "operations/security.md#rotating-certificates";
    RestartWouldFail = "restart-would-fail", "operations/security.md#rotating-certificates";
    ReplicationStalled = "replication-stalled", "operations/runbooks.md#a-replica-is-out-of-sync";
    ObjectStore = "object-store", "operations/tiered-storage.md#when-the-store-fails";
    UploadsStalled = "uploads-stalled", "operations/tiered-storage.md#when-the-store-fails";
    BackupStalled = "backup-stalled", "operations/tiered-storage.md#when-the-store-fails";
    CoordinatorUnavailable = "coordinator-unavailable", "operations/runbooks.md#a-coordinator-cannot-load";
    TopicCreation = "topic-creation", "operations/cluster.md#cluster-wide-settings";
    CompactionStopped = "compaction-stopped", "operations/runbooks.md#compaction-has-stopped";
    LogDamaged = "log-damaged", "operations/runbooks.md#a-log-is-damaged";
    WrongClock = "wrong-clock", "operations/runbooks.md#a-clock-is-wrong";
    TransactionHanging = "transaction-hanging", "operations/runbooks.md#a-transaction-hangs";
    DeletionHold = "deletion-hold", "operations/runbooks.md#deletion-is-on-hold";
    DecisionNeeded = "decision-needed", "operations/runbooks.md#deletion-is-on-hold";
    TokenKeys = "token-keys", "operations/security.md#oauth";
    AuditLog = "audit-log", "reference/audit-log.md#lost-events";
    RulesIgnored = "rules-ignored", "operations/upgrading.md#mixed-versions";
    Mirror = "mirror", "operations/runbooks.md#a-mirror-has-stopped";
    QuorumSlow = "quorum-slow", "reference/replication.md#slow-clusters";
    DeadLetters = "dead-letters", "operations/runbooks.md#dead-letters-are-dropped";
    Schedule = "schedule", "operations/runbooks.md#scheduled-records-are-at-risk";
    Table = "table", "operations/runbooks.md#a-table-falls-behind";
}

impl Kind {
    /// Returns the names that a check may ignore. A stale view invalidates every other result.
    pub fn ignorable_names() -> impl Iterator<Item = &'static str> {
        let kinds = Kind::ALL.iter().filter(|kind| **kind != Kind::StaleView);
        kinds.map(|kind| kind.name())
    }
}
