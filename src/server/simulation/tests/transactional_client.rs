//! Request helpers for transactional clients, under transaction version 1 or 2 (KIP-890).
//!
//! Every request is idempotent, so it is sent to the brokers in turn until one returns a final
//! response.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::health_rule::Wait;
use super::history::Value;
use crate::simulation::Simulation;
use milena_net::connector::{Connector, ConnectorOptions, EncodedRequest};
use milena_wire::model::{ProducerEpoch, ProducerId};
use milena_wire::protocol::messages::fetch_response::PartitionData;
use milena_wire::protocol::messages::{Request, RequestResponsePair};
use milena_wire::protocol::{decode_body, encode_body};
use milena_wire::record::{Scratch, batches, records};

/// Transient errors: the leader or coordinator is moving, or an earlier operation is in progress.
const TRANSIENT_ERRORS: [i16; 15] = [3, 5, 6, 7, 8, 13, 14, 15, 16, 19, 20, 51, 56, 78, 88];

/// The number of attempts per request, which take many simulated minutes.
const TRIES_MAX: u32 = 3_000;

/// Sends each request to the brokers round-robin until the response is final.
pub(super) struct RetryingClient {
    simulation: Simulation,
    brokers: Vec<Connector>,
    current: Cell<usize>,
}

impl RetryingClient {
    pub(super) fn new(simulation: &Simulation, name: &str) -> RetryingClient {
        // A fourth broker may join later.
        let hosts = [1, 2, 3, 4].map(|id| format!("broker-{id}"));
        RetryingClient::of_cluster(simulation, name, &hosts)
    }

    pub(super) fn of_cluster(
        simulation: &Simulation,
        name: &str,
        hosts: &[String],
    ) -> RetryingClient {
        let network = Arc::new(simulation.network().host(name));
        let connect = |host: &String| {
            let options = ConnectorOptions {
                client_id: name.to_owned(),
                request_timeout: Duration::from_secs(15),
                ..ConnectorOptions::default()
            };
            Connector::start(network.clone(), host, 9092, options, Arc::new(|| [7; 16]))
        };
        RetryingClient {
            simulation: simulation.clone(),
            brokers: hosts.iter().map(connect).collect(),
            current: Cell::new(0),
        }
    }

    /// Sends `request` in `version` until the error code, as extracted by `code`, is not transient.
    pub(super) async fn call<R>(
        &self,
        version: i16,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> R::Response
    where
        R: RequestResponsePair,
    {
        let body = encode_body(request, version).expect("the request encodes in this version");
        let _wait = Wait::begin(std::any::type_name::<R>());
        let mut last = None;
        for tries in 1..=TRIES_MAX {
            let body = vec![body.clone()];
            let encoded = EncodedRequest {
                api_key: <R as Request>::API_KEY.value(),
                versions: (version, version),
                bytes: 1_000,
                body: Box::new(move |_| Ok(body)),
            };
            let current = self.current.get();
            let response = self.brokers[current].send_encoded(encoded, Duration::from_secs(15));
            if let Ok(response) = response.await {
                let response = decode_body(response.body, version).expect("a valid response");
                last = Some(code(&response));
                if !last.is_some_and(|code| TRANSIENT_ERRORS.contains(&code)) {
                    return response;
                }
            }
            log::debug!(
                "retrying API key {} after broker {}; last error: {last:?}",
                <R as Request>::API_KEY.value(),
                current + 1
            );
            self.current.set((current + 1) % self.brokers.len());
            let pause = 20 + self.simulation.below(u64::from(tries.min(10)) * 100);
            self.simulation.pass(Duration::from_millis(pause)).await;
        }
        panic!(
            "request with API key {} ran out of retries; last error: {last:?}",
            <R as Request>::API_KEY.value()
        );
    }
}

/// Returns the records that a `read_committed` consumer delivers, and the next fetch offset.
pub(super) fn committed(response: &PartitionData, from: i64) -> (Vec<(i64, Value)>, i64) {
    let mut aborted = response.aborted_transactions.clone().unwrap_or_default();
    aborted.sort_by_key(|aborted| std::cmp::Reverse(aborted.first_offset));
    let mut aborted_producers = BTreeSet::new();
    let mut found = Vec::new();
    let mut next = from;
    let mut scratch = Scratch::new();
    for batch in batches(response.records.as_deref().unwrap_or_default()) {
        let Ok((header, bytes)) = batch else {
            break;
        };
        next = header.next_offset().0;
        while aborted
            .last()
            .is_some_and(|aborted| aborted.first_offset < next)
        {
            aborted_producers.extend(aborted.pop().map(|aborted| aborted.producer_id));
        }
        if header.is_control() {
            aborted_producers.remove(&header.producer_id.0);
            continue;
        }
        if header.is_transactional() && aborted_producers.contains(&header.producer_id.0) {
            continue;
        }
        let mut reader = records(&header, bytes, 1 << 20, &mut scratch).expect("records");
        while let Some(record) = reader.next().expect("a record") {
            let offset = header.base_offset.0 + i64::from(record.offset_delta);
            let value = record.value.expect("a value").try_into();
            if offset >= from {
                found.push((offset, u64::from_be_bytes(value.expect("a number"))));
            }
        }
    }
    (found, next)
}

/// A producer id and epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ProducerIdentity {
    pub(super) id: ProducerId,
    pub(super) epoch: ProducerEpoch,
}
