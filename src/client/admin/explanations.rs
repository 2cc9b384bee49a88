//! The client side of `milena why`: Milena's own Explain request, which returns the recent history
//! of a group, transactional id or partition.

use std::time::Duration;

use super::Admin;
use super::call::Call;
use crate::ClientError;
use crate::cluster::CoordinatorType;
use milena_net::connector::{CallError, EncodedRequest};
use milena_wire::model::{
    BrokerId, CONSUMER_OFFSETS, ErrorCode, Explained, Explanation, TRANSACTION_STATE,
};
use milena_wire::protocol::{api_key, explanation};

/// The timeout of the whole call. It is short because the user is diagnosing something that already
/// hangs.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for each broker when all brokers are queried.
const BROKER_TIMEOUT: Duration = Duration::from_secs(3);

impl Admin {
    /// Returns the explanation for a group, transactional id or partition. Groups and transactional
    /// ids are explained by their coordinator, partitions by the broker with the longest history.
    ///
    /// # Errors
    /// Fails if the subject does not exist, its broker is unreachable, or the broker is not Milena.
    #[doc(hidden)]
    pub fn explain(
        &self,
        explained: Explained,
    ) -> impl Future<Output = Result<Explanation, ClientError>> {
        self.call(async move |call: Call| {
            let call = call.within(TIMEOUT);
            let coordinator_type = match &explained {
                Explained::Group(id) => (CoordinatorType::Group, &**id),
                Explained::TransactionalId(id) => (CoordinatorType::Transaction, &**id),
                Explained::Partition(..) => return explain_on_all_brokers(&call, &explained).await,
            };
            explain_on_coordinator(&call, coordinator_type, &explained).await
        })
    }
}

async fn explain_on_coordinator(
    call: &Call,
    (coordinator_type, id): (CoordinatorType, &str),
    explained: &Explained,
) -> Result<Explanation, ClientError> {
    let mut retry = call.cluster().retry(call.deadline());
    loop {
        let coordinator = call
            .cluster()
            .coordinator(coordinator_type, id, call.deadline())
            .await
            .map_err(|error| no_broker_error(coordinator_type, error))?;
        let response = explain_on(call, coordinator, explained).await;
        // The coordinator may have moved.
        let should_retry = response.as_ref().is_err_and(ClientError::is_retriable);
        if !should_retry || !retry.wait().await {
            return response;
        }
    }
}

/// Adds the cause and the next step to a COORDINATOR_NOT_AVAILABLE error.
fn no_broker_error(coordinator_type: CoordinatorType, error: ClientError) -> ClientError {
    let topic = match coordinator_type {
        CoordinatorType::Group => CONSUMER_OFFSETS,
        CoordinatorType::Transaction => TRANSACTION_STATE,
    };
    match error {
        ClientError::Refused {
            code: code @ ErrorCode::CoordinatorNotAvailable,
            ..
        } => ClientError::Refused {
            code,
            message: Some(format!(
                "no coordinator is available because its partition of {topic} is offline; run `milena topics --describe --unavailable-partitions` to find the partition"
            )),
        },
        error => error,
    }
}

/// Queries all brokers and returns the explanation that reaches back furthest, preferring brokers
/// whose view is current. Each broker records partition changes only since its own start, and knows
/// only its own failures of tiered storage.
async fn explain_on_all_brokers(
    call: &Call,
    explained: &Explained,
) -> Result<Explanation, ClientError> {
    let explain_on = |call: Call, broker| {
        let explained = explained.clone();
        // Do not wait long for an unresponsive broker: the others have the same history.
        let call = call.within(BROKER_TIMEOUT);
        async move { explain_on(&call, broker, &explained).await }
    };
    let mut longest: Option<Explanation> = None;
    let mut failure = None;
    let mut tier_failures = Vec::new();
    let rank = |explanation: &Explanation| {
        let since = explanation.known_since.as_ref().map(|(since, _)| *since);
        (explanation.is_stale(), since.is_none(), since)
    };
    let brokers = call.clone().within(BROKER_TIMEOUT).brokers().await?;
    for (_, explanation) in call.each(brokers, explain_on).await {
        match explanation {
            Ok(mut explanation) => {
                tier_failures.extend(explanation.take_tier_failures());
                if longest
                    .as_ref()
                    .is_none_or(|it| rank(&explanation) < rank(it))
                {
                    longest = Some(explanation);
                }
            }
            Err(error) => failure = Some(error),
        }
    }
    let no_broker_error = || ClientError::Unreachable("no live brokers".to_owned());
    let mut longest = longest.ok_or_else(|| failure.unwrap_or_else(no_broker_error))?;
    for failures in &tier_failures {
        longest.add_tier_failures(failures);
    }
    Ok(longest)
}

async fn explain_on(
    call: &Call,
    broker: BrokerId,
    explained: &Explained,
) -> Result<Explanation, ClientError> {
    let body = explanation::write_request(explained);
    let body = body.map_err(|error| ClientError::Invalid(error.to_string()))?;
    let request = EncodedRequest {
        api_key: api_key::EXPLAIN,
        versions: explanation::VERSIONS,
        bytes: body.len(),
        body: Box::new(move |_| Ok(vec![body])),
    };
    let connector = call.cluster().connector(broker)?;
    let response = connector.send_encoded(request, call.timeout()).await;
    let response = response.map_err(|error| match error {
        CallError::UnsupportedVersion { .. } => ClientError::Refused {
            code: ErrorCode::UnsupportedVersion,
            message: Some(
                "the broker does not support explanations: only Milena brokers do".to_owned(),
            ),
        },
        // The request is read-only, so it can be retried whatever its outcome.
        error => ClientError::Unreachable(format!("broker {broker}: {error}")),
    })?;
    let response = explanation::read_response(response.body);
    let response = response.map_err(|error| ClientError::Invalid(error.to_string()))?;
    response.map_err(|(code, message)| ClientError::Refused {
        code,
        message: Some(message).filter(|message| !message.is_empty()),
    })
}
