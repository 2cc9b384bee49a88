//! The handlers of Kafka's requests. Each decodes and authorizes a request, calls the actors and
//! encodes the response.
//!
//! A connection passes its frames to [`dispatch`], which finds the handler in the [`table`].
//! Handlers read cluster metadata from the published image and reach actors through the
//! [`gateway`]. [`errors`] maps the errors of the lower layers to Kafka's error codes.
//!
//! The handlers are grouped into `data`, `groups`, `transactions`, `admin` and `security`. The
//! other modules hold the dispatch path and the state that handlers share.

mod admin;
pub mod affinity;
mod api_versions;
mod audit;
pub mod authorization;
pub mod client_connection;
pub mod client_metrics;
mod cluster_view;
pub mod cold_read_limits;
pub mod connection;
pub mod controller_listener;
mod data;
pub mod data_path;
pub mod departed_brokers;
pub mod description_turns;
pub mod descriptions;
pub mod dispatch;
pub mod errors;
pub mod faults;
pub mod fetch_session;
pub mod gateway;
mod groups;
pub mod growth_memory;
mod handler;
pub mod internal_topics;
mod known_bounds;
pub mod node_report;
mod node_status;
mod quotas;
pub mod registry_link;
mod renamed_topics;
pub mod request_context;
pub mod sasl;
mod schema_registry;
mod security;
mod served_requests;
pub mod table;
pub mod throttling;
mod transactions;

pub use admin::alter_replica_log_dirs;
pub use data::produce::schema_ids;
pub use security::impersonation;

#[cfg(test)]
mod tests;
