//! The client side of Milena's own status request, which serves `milena cluster health`, the
//! commands for stray directories and the dry run of an unclean election.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::call::Call;
use super::{Admin, Each, node_request};
use crate::ClientError;
use crate::cluster::Purpose;
use milena_net::connector::{Connector, NODE_STATUS};
use milena_wire::CollectTree as _;
use milena_wire::model::election::ElectionPlans;
use milena_wire::model::health::{
    AccessAnswer, AccessQuestion, ClusterHealth, NodeVersions, ScrubStatus, StatusRequest,
    StrayDirectory, WaitingRecords,
};
use milena_wire::model::share::Waiting;
use milena_wire::model::{BrokerId, ErrorCode, TopicPartition};
use milena_wire::release;

/// The timeout for one broker's health check, which in turn waits for the other nodes.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout for the staleness of a broker, which waits a second for the active controller.
const STALENESS_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for the versions, for which a broker waits 1.5 seconds.
const VERSIONS_TIMEOUT: Duration = Duration::from_secs(3);

impl Admin {
    /// Returns the health of the cluster according to the first broker whose view is current, or
    /// else a stale view.
    ///
    /// # Errors
    /// Fails if no broker responds, or if none supports or permits the request.
    #[doc(hidden)]
    pub fn cluster_health(&self) -> impl Future<Output = Result<ClusterHealth, ClientError>> {
        self.call(async move |call: Call| {
            let mut results = Vec::new();
            for (host, port) in call.cluster().candidates() {
                let connector = call.cluster().connector_to(Purpose::General, &host, port);
                let request = StatusRequest::Health;
                match send::<ClusterHealth>(&connector, &request, HEALTH_TIMEOUT).await {
                    Ok(health) if !health.is_stale && health.reporter_version.is_none() => {
                        return Ok(upgraded_view(&call, &connector).await.unwrap_or(health));
                    }
                    Ok(health) if !health.is_stale => return Ok(health),
                    result => results.push(result),
                }
                call.cluster().rotate();
                if call.timeout().is_zero() {
                    break;
                }
            }
            let best = results.into_iter().min_by_key(|result| match result {
                Ok(_) => 0,
                Err(ClientError::Unreachable(_)) => 2,
                Err(_) => 1,
            });
            best.unwrap_or_else(|| Err(ClientError::Unreachable("no known brokers".to_owned())))
        })
    }

    /// Returns the version of each node, according to the first broker that reports them.
    ///
    /// # Errors
    /// Fails if no broker responds, or if none supports or permits the request.
    #[doc(hidden)]
    pub fn node_versions(&self) -> impl Future<Output = Result<NodeVersions, ClientError>> {
        self.ask_any(StatusRequest::Versions)
    }

    /// Returns whether a principal may perform an operation, according to any broker.
    ///
    /// # Errors
    /// Fails if no broker responds, or if none supports or permits the request.
    #[doc(hidden)]
    pub fn explain_access(
        &self,
        question: AccessQuestion,
    ) -> impl Future<Output = Result<AccessAnswer, ClientError>> {
        self.ask_any(StatusRequest::ExplainAccess(question))
    }

    fn ask_any<T: DeserializeOwned + Send + 'static>(
        &self,
        request: StatusRequest,
    ) -> impl Future<Output = Result<T, ClientError>> {
        self.call(async move |call: Call| {
            let mut result = Err(ClientError::Unreachable("no known brokers".to_owned()));
            for (host, port) in call.cluster().candidates() {
                let connector = call.cluster().connector_to(Purpose::General, &host, port);
                result = send(&connector, &request, VERSIONS_TIMEOUT).await;
                result = result.map_err(unknown_request);
                if result.is_ok() || call.timeout().is_zero() {
                    break;
                }
            }
            result
        })
    }

    /// Returns why the metadata of the broker that this client queries first may be outdated.
    ///
    /// # Errors
    /// Fails if that broker does not respond, or does not support the request.
    #[doc(hidden)]
    pub fn staleness(&self) -> impl Future<Output = Result<Option<String>, ClientError>> {
        self.call(async move |call: Call| {
            let Some((host, port)) = call.cluster().candidates().into_iter().next() else {
                return Ok(None);
            };
            let connector = call.cluster().connector_to(Purpose::General, &host, port);
            send(&connector, &StatusRequest::Staleness, STALENESS_TIMEOUT).await
        })
    }

    /// Returns the candidates of the partitions without a leader, of one topic or of all, and the
    /// replica that an unclean election would choose.
    ///
    /// # Errors
    /// Fails if no broker responds, or if it or the controller does not support the request.
    #[doc(hidden)]
    pub fn plan_elections(
        &self,
        topic: Option<String>,
    ) -> impl Future<Output = Result<ElectionPlans, ClientError>> {
        self.send_to_any(StatusRequest::PlanElections(topic))
    }

    /// Sends a request to the first live broker that can be reached.
    pub(super) fn send_to_any<T: DeserializeOwned + Send + 'static>(
        &self,
        request: StatusRequest,
    ) -> impl Future<Output = Result<T, ClientError>> {
        self.call(async move |call: Call| {
            let mut result = Err(ClientError::Unreachable("no live brokers".to_owned()));
            for broker in call.brokers().await? {
                result = send_to(call.clone(), broker, request.clone()).await;
                if !matches!(result, Err(ClientError::Unreachable(_))) {
                    break;
                }
            }
            result
        })
    }

    /// Returns the partition directories that these brokers, or all live ones, do not use.
    ///
    /// # Errors
    /// The call fails if no broker responds. A broker's entry fails if that broker does not
    /// respond or rejects the request.
    #[doc(hidden)]
    pub fn list_stray_directories(
        &self,
        brokers: Option<Vec<BrokerId>>,
    ) -> impl Future<Output = Result<Each<BrokerId, Vec<StrayDirectory>>, ClientError>> {
        self.call(async move |call: Call| {
            let live = call.brokers().await?;
            let list = |call, broker| send_to(call, broker, StatusRequest::ListStrays);
            Ok(call.each(brokers.unwrap_or(live), list).await)
        })
    }

    /// Returns the progress of a scrub on these brokers, or on all live ones. With `start`, they
    /// first start one of those topics, or of all if it names none.
    ///
    /// # Errors
    /// As [`Admin::list_stray_directories`].
    #[doc(hidden)]
    pub fn scrub(
        &self,
        brokers: Option<Vec<BrokerId>>,
        start: Option<Vec<String>>,
    ) -> impl Future<Output = Result<Each<BrokerId, ScrubStatus>, ClientError>> {
        self.call(async move |call: Call| {
            let live = call.brokers().await?;
            let request = start.map_or(StatusRequest::ScrubStatus, StatusRequest::StartScrub);
            let scrub = move |call, broker| {
                let status = send_to(call, broker, request.clone());
                async { status.await.map_err(unknown_request) }
            };
            Ok(call.each(brokers.unwrap_or(live), scrub).await)
        })
    }

    /// Returns the records of a share group that are not due yet. A partition is missing if it has no
    /// delays, if no member reads it, or if its leader does not report them in time.
    #[doc(hidden)]
    pub fn waiting_records(
        &self,
        group: String,
    ) -> impl Future<Output = Result<BTreeMap<TopicPartition, Waiting>, ClientError>> {
        self.call(async move |call: Call| {
            let ask = |call, broker| {
                let request = StatusRequest::WaitingRecords(group.clone());
                let answer = timeout(
                    VERSIONS_TIMEOUT,
                    send_to::<WaitingRecords>(call, broker, request),
                );
                async { answer.await.unwrap_or(Ok(Vec::new())) }
            };
            let answers = call.each(call.brokers().await?, ask).await.into_values();
            let entries = answers.flatten().flatten();
            Ok(entries
                .map(|(topic, index, waiting)| (TopicPartition::new(topic, index), waiting))
                .collect_tree())
        })
    }

    /// Permanently deletes a directory that [`Admin::list_stray_directories`] has returned.
    ///
    /// # Errors
    /// Fails if the path is not a stray directory of the broker, or if it cannot be deleted.
    #[doc(hidden)]
    pub fn remove_stray_directory(
        &self,
        broker: BrokerId,
        path: String,
    ) -> impl Future<Output = Result<(), ClientError>> {
        self.call(async move |call: Call| {
            call.brokers().await?;
            send_to(call, broker, StatusRequest::RemoveStray(path)).await
        })
    }
}

/// Returns the health according to an upgraded broker, which knows more kinds of problems than the
/// one at `earlier`.
async fn upgraded_view(call: &Call, earlier: &Connector) -> Option<ClusterHealth> {
    let versions = send::<NodeVersions>(earlier, &StatusRequest::Versions, VERSIONS_TIMEOUT);
    let mut versions = versions.await.ok()?;
    versions.retain(|_, version| version.as_deref().is_some_and(release::is_0_3_or_later));
    let mut brokers = call.brokers().await.ok()?.into_iter();
    let upgraded = brokers.find(|id| versions.contains_key(id))?;
    let connector = call.cluster().connector(upgraded).ok()?;
    let health = send::<ClusterHealth>(&connector, &StatusRequest::Health, HEALTH_TIMEOUT);
    health.await.ok().filter(|health| !health.is_stale)
}

/// An earlier release calls a request that it does not know invalid.
pub(super) fn unknown_request(error: ClientError) -> ClientError {
    match error {
        ClientError::Refused {
            code: ErrorCode::InvalidRequest,
            ..
        } => node_request::unsupported(),
        other => other,
    }
}

pub(super) async fn send_to<T: DeserializeOwned>(
    call: Call,
    broker: BrokerId,
    request: StatusRequest,
) -> Result<T, ClientError> {
    let connector = call.cluster().connector(broker).map_err(|_| {
        let message = format!("broker {broker} is offline or not registered in the cluster");
        ClientError::Refused {
            code: ErrorCode::BrokerNotAvailable,
            message: Some(message),
        }
    })?;
    send(&connector, &request, call.timeout()).await
}

async fn send<T: DeserializeOwned>(
    connector: &Connector,
    request: &StatusRequest,
    timeout: Duration,
) -> Result<T, ClientError> {
    let unknown = match request {
        StatusRequest::RemoveStray(_)
        | StatusRequest::UndeleteTopic(_)
        | StatusRequest::PurgeTopic(_) => ClientError::Undecided,
        _ => ClientError::Unreachable,
    };
    let body =
        serde_json::to_vec(request).map_err(|error| ClientError::Invalid(error.to_string()))?;
    let response =
        node_request::send(connector, NODE_STATUS, body.into(), timeout, unknown).await?;
    serde_json::from_slice(&response)
        .map_err(|error| unknown(format!("the response is invalid: {error}")))
}
