//! A transactional client on the simulated network, of the old rules or the new ones (KIP-890).
//!
//! Every request may be sent twice without harm, so each is sent to the brokers in turn until one of them
//! gives an answer that is final.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::history::Value;
use crate::simulation::Simulation;
use milena_net::connector::{Connector, ConnectorOptions, EncodedRequest};
use milena_wire::model::{ProducerEpoch, ProducerId};
use milena_wire::protocol::messages::fetch_response::PartitionData;
use milena_wire::protocol::messages::{Request, RequestResponsePair};
use milena_wire::protocol::{decode_body, encode_body};
use milena_wire::record::{Scratch, batches, records};

/// Errors that pass: who leads or coordinates is looked for, or something before is not over yet.
const PASSING: [i16; 15] = [3, 5, 6, 7, 8, 13, 14, 15, 16, 19, 20, 51, 56, 78, 88];

/// So often a request is sent, some minutes long.
const TRIES_MAX: u32 = 3_000;

/// See the module.
pub(super) struct Caller {
    simulation: Simulation,
    brokers: Vec<Connector>,
    turn: Cell<usize>,
}

impl Caller {
    pub(super) fn new(simulation: &Simulation, name: &str) -> Caller {
        let network = Arc::new(simulation.network().host(name));
        let connect = |id| {
            let options = ConnectorOptions {
                client_id: name.to_owned(),
                request_timeout: Duration::from_secs(15),
                ..ConnectorOptions::default()
            };
            let host = format!("broker-{id}");
            Connector::start(network.clone(), &host, 9092, options, Arc::new(|| [7; 16]))
        };
        Caller {
            simulation: simulation.clone(),
            // A fourth one may join.
            brokers: (1..=4).map(connect).collect(),
            turn: Cell::new(0),
        }
    }

    /// Asks in this version until an answer is final; its error code is what `code` finds in it.
    pub(super) async fn call<R>(
        &self,
        version: i16,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> R::Response
    where
        R: RequestResponsePair,
    {
        let body = encode_body(request, version).expect("a version that has all fields");
        let mut last = None;
        for tries in 1..=TRIES_MAX {
            let body = vec![body.clone()];
            let encoded = EncodedRequest {
                api_key: <R as Request>::API_KEY.value(),
                versions: (version, version),
                bytes: 1_000,
                body: Box::new(move |_| Ok(body)),
            };
            let turn = self.turn.get();
            let answer = self.brokers[turn].send_encoded(encoded, Duration::from_secs(15));
            if let Ok(answer) = answer.await {
                let answer = decode_body(answer.body, version).expect("an answer");
                last = Some(code(&answer));
                if !last.is_some_and(|code| PASSING.contains(&code)) {
                    return answer;
                }
            }
            self.turn.set((turn + 1) % self.brokers.len());
            let pause = 20 + self.simulation.below(u64::from(tries.min(10)) * 100);
            self.simulation.pass(Duration::from_millis(pause)).await;
        }
        panic!(
            "request {} is never done: {last:?}",
            <R as Request>::API_KEY.value()
        );
    }
}

/// What a consumer that reads committed records hands on, and where it goes on.
pub(super) fn committed(told: &PartitionData, from: i64) -> (Vec<(i64, Value)>, i64) {
    let mut aborted = told.aborted_transactions.clone().unwrap_or_default();
    aborted.sort_by_key(|aborted| std::cmp::Reverse(aborted.first_offset));
    let mut left_out = BTreeSet::new();
    let (mut found, mut next, mut scratch) = (Vec::new(), from, Scratch::new());
    for batch in batches(told.records.as_deref().unwrap_or_default()) {
        let Ok((header, bytes)) = batch else {
            break;
        };
        next = header.next_offset().0;
        while aborted
            .last()
            .is_some_and(|aborted| aborted.first_offset < next)
        {
            left_out.extend(aborted.pop().map(|aborted| aborted.producer_id));
        }
        if header.is_control() {
            left_out.remove(&header.producer_id.0);
            continue;
        }
        if header.is_transactional() && left_out.contains(&header.producer_id.0) {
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

/// Who a producer is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) id: ProducerId,
    pub(super) epoch: ProducerEpoch,
}
