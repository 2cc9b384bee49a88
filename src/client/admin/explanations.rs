//! Asks a Milena cluster why something is as it is.

use std::time::Duration;

use super::Admin;
use super::asking::Call;
use crate::ClientError;
use crate::cluster::Coordinated;
use milena_net::connector::{CallError, EncodedRequest};
use milena_wire::model::{
    BrokerId, CONSUMER_OFFSETS, ErrorCode, Explained, Explanation, TRANSACTION_STATE,
};
use milena_wire::protocol::{api_key, explanation};

/// Who asks why something hangs is not to wait for long.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The same for one of several brokers that know the same.
const BROKER_TIMEOUT: Duration = Duration::from_secs(2);

impl Admin {
    /// Why it is so. Of a group or a transactional id its coordinator tells, of a partition the broker that
    /// remembers for longest.
    ///
    /// # Errors
    /// When there is no such thing, when its broker is not reached, and when that is no Milena.
    #[doc(hidden)]
    pub async fn explain(&self, explained: Explained) -> Result<Explanation, ClientError> {
        self.call(async move |call: Call| {
            let call = call.within(TIMEOUT);
            let coordinated = match &explained {
                Explained::Group(id) => (Coordinated::Group, &**id),
                Explained::TransactionalId(id) => (Coordinated::Transaction, &**id),
                Explained::Partition(..) => return ask_everybody(&call, &explained).await,
            };
            ask_coordinator(&call, coordinated, &explained).await
        })
        .await
    }
}

async fn ask_coordinator(
    call: &Call,
    (coordinated, id): (Coordinated, &str),
    explained: &Explained,
) -> Result<Explanation, ClientError> {
    let mut retry = call.cluster().retry(call.deadline());
    loop {
        let coordinator = call.cluster().coordinator(coordinated, id, call.deadline());
        let coordinator = coordinator
            .await
            .map_err(|error| nobody(coordinated, error))?;
        let answer = ask(call, coordinator, explained).await;
        // Somebody else may coordinate by now.
        let passes = answer.as_ref().is_err_and(ClientError::is_retriable);
        if !passes || !retry.wait().await {
            return answer;
        }
    }
}

/// That nobody coordinates it is an answer too.
fn nobody(coordinated: Coordinated, error: ClientError) -> ClientError {
    let topic = match coordinated {
        Coordinated::Group => CONSUMER_OFFSETS,
        Coordinated::Transaction => TRANSACTION_STATE,
    };
    match error {
        ClientError::Refused {
            code: code @ ErrorCode::CoordinatorNotAvailable,
            ..
        } => ClientError::Refused {
            code,
            message: Some(format!(
                "no broker coordinates it, for its partition of {topic} is offline: milena topics --describe --unavailable-partitions names it"
            )),
        },
        error => error,
    }
}

/// Every broker remembers what it saw happen to partitions since it was started.
async fn ask_everybody(call: &Call, explained: &Explained) -> Result<Explanation, ClientError> {
    let ask = |call: Call, broker| {
        let explained = explained.clone();
        // Others know it as well as one that stands still.
        let call = call.within(BROKER_TIMEOUT);
        async move { ask(&call, broker, &explained).await }
    };
    let mut longest: Option<Explanation> = None;
    let mut failure = None;
    for (_, told) in call.ask_brokers(None, ask).await? {
        let since = |told: &Explanation| told.known_since.as_ref().map(|(since, _)| *since);
        match told {
            Ok(told) => {
                let known = longest.as_ref().and_then(since);
                let is_longer = since(&told).is_some_and(|since| known.is_none_or(|k| since < k));
                if longest.is_none() || is_longer {
                    longest = Some(told);
                }
            }
            Err(error) => failure = Some(error),
        }
    }
    let nobody = || ClientError::Unreachable("no broker is alive".to_owned());
    longest.ok_or_else(|| failure.unwrap_or_else(nobody))
}

async fn ask(
    call: &Call,
    broker: BrokerId,
    explained: &Explained,
) -> Result<Explanation, ClientError> {
    let body = explanation::write_question(explained);
    let body = body.map_err(|error| ClientError::Invalid(error.to_string()))?;
    let request = EncodedRequest {
        api_key: api_key::EXPLAIN,
        versions: explanation::VERSIONS,
        bytes: body.len(),
        body: Box::new(move |_| Ok(vec![body])),
    };
    let connector = call.cluster().connector(broker)?;
    let answer = connector.send_encoded(request, call.timeout()).await;
    let answer = answer.map_err(|error| match error {
        CallError::UnsupportedVersion { .. } => {
            let only = "this broker cannot say: only Milena keeps such a record";
            ClientError::Refused {
                code: ErrorCode::UnsupportedVersion,
                message: Some(only.to_owned()),
            }
        }
        // Nothing has changed, whatever became of it.
        error => ClientError::Unreachable(format!("broker {broker}: {error}")),
    })?;
    let answer = explanation::read_answer(answer.body);
    let answer = answer.map_err(|error| ClientError::Invalid(error.to_string()))?;
    answer.map_err(|(code, message)| ClientError::Refused {
        code,
        message: Some(message).filter(|message| !message.is_empty()),
    })
}
