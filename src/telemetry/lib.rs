//! Metrics, the table of problems, the audit log, the binary's logger and runtime log levels.
//!
//! Metrics and levels are passed to components as values; only `cli` installs a logger. Nothing
//! here affects how records or requests are handled.

#[doc(hidden)]
pub mod audit;
pub mod cleaner_metrics;
pub mod connection_metrics;
pub mod exposition;
pub mod kafka_loggers;
#[doc(hidden)]
pub mod limits;
pub mod log_levels;
pub mod log_setup;
#[doc(hidden)]
pub mod memory_metrics;
pub mod metrics;
pub mod outcome_metrics;
#[doc(hidden)]
pub mod problems;
pub mod process_metrics;
pub mod quota_metrics;
pub mod record_metrics;
pub mod replication_metrics;
pub mod request_metrics;
#[doc(hidden)]
pub mod share_metrics;
pub mod share_state_metrics;
#[doc(hidden)]
pub mod table_metrics;
pub mod tier_metrics;
pub mod topic_metrics;
pub mod warnings;
