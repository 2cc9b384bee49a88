//! The handlers' interface to the reports and the status of this node.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::errors::ApiError;
use milena_metadata::health::BrokerStatus;
use milena_net::LocalBoxFuture;
use milena_quorum::node_request::Refused;
use milena_wire::model::BrokerId;
use milena_wire::model::health::StatusRequest;
use milena_wire::model::mirror::{MirrorResponse, Operation};

/// The source of this broker's reports.
pub trait ReportSource: Send + Sync {
    /// Returns the encoded report for an encoded query.
    fn report(&self, query: Bytes) -> LocalBoxFuture<'static, Result<Vec<u8>, Refused>>;

    /// Returns the encoded response to a client's status request.
    fn status(&self, request: StatusRequest) -> LocalBoxFuture<'static, Result<Vec<u8>, Refused>>;

    /// Executes an operation on mirrors.
    fn mirrors(
        &self,
        operation: Operation,
    ) -> LocalBoxFuture<'static, Result<MirrorResponse, ApiError>>;

    /// Queries these brokers about their replica of a partition, and returns the status of those
    /// that respond. Returns `None` if they could not be queried.
    fn replicas(
        &self,
        brokers: Vec<BrokerId>,
        partition: (String, i32),
    ) -> LocalBoxFuture<'_, Option<BTreeMap<BrokerId, BrokerStatus>>>;
}
