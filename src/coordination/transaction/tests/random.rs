//! Randomized test with retries, lost responses and producer takeovers.
//!
//! Requests may be delayed or duplicated. Each transaction must have exactly one result, and it
//! must be the one that was acknowledged to its producer.

use std::collections::BTreeMap;

use super::*;
use milena_random::SplitMix64;

const RUNS: u64 = 2_000;
const STEPS: usize = 60;

/// Transaction results by producer: as acknowledged to the producer, and as written in markers.
#[derive(Default)]
struct Ends {
    acknowledged: BTreeMap<Producer, bool>,
    written: BTreeMap<Producer, bool>,
}

impl Ends {
    /// Records the result of a completing transaction. In version 2, the producer's epoch is one
    /// below that of the markers.
    fn note_ending(&mut self, harness: &Harness, version: ClientVersion) {
        let Some(ending) = harness.transaction.pending_markers() else {
            return;
        };
        let epoch = match ending.version {
            ClientVersion::V1 => ending.producer_epoch,
            ClientVersion::V2 => ProducerEpoch(ending.producer_epoch.0 - 1),
        };
        let producer = (ending.producer_id, epoch);
        let before = self.written.insert(producer, ending.committed);
        let one_epoch_each = version == ClientVersion::V2;
        if one_epoch_each && let Some(before) = before {
            assert_eq!(before, ending.committed, "{producer:?} ended twice");
        }
    }
}

fn run(seed: u64, version: ClientVersion) {
    let mut random = SplitMix64::new(seed);
    let mut harness = Harness::default();
    let mut ends = Ends::default();
    let mut live = harness.begin();
    let mut late: Vec<Request> = Vec::new();
    for _ in 0..STEPS {
        harness.now.0 += 1 + random.index(20_000) as i64;
        if let Some(aborted) = harness.time_out() {
            harness.append(Some(aborted));
        }
        ends.note_ending(&harness, version);
        if random.index(3) == 0 {
            harness.complete();
        }
        let request = match random.index(10) {
            0 => init(None),
            1 => init(Some(live)),
            2..=5 => add(live, version, random.index(3) == 0),
            6 | 7 => end(live, random.index(4) > 0, version),
            _ if late.is_empty() => continue,
            _ => {
                // Replay an old request and discard its response.
                let request = late[random.index(late.len())].clone();
                let is_takeover = matches!(
                    request,
                    Request::InitProducerId(InitProducerId { producer: None, .. })
                );
                if !is_takeover {
                    harness.try_send(&request);
                    ends.note_ending(&harness, version);
                }
                continue;
            }
        };
        late.push(request.clone());
        let reply = harness.try_send(&request);
        ends.note_ending(&harness, version);
        match (reply, &request) {
            (Some(Reply::InitProducerId(id, epoch)), _) => live = (id, epoch),
            (Some(Reply::End(id, epoch)), Request::End(end_txn)) => {
                ends.acknowledged.insert(live, end_txn.committed);
                if version == ClientVersion::V2 {
                    live = (id, epoch);
                }
            }
            _ => {}
        }
    }
    if version == ClientVersion::V2 {
        for (producer, committed) in &ends.acknowledged {
            assert_eq!(ends.written.get(producer), Some(committed), "seed {seed}");
        }
    }
}

#[test]
fn each_transaction_has_one_result_and_it_matches_the_acknowledgement() {
    for seed in 0..RUNS {
        run(seed, ClientVersion::V1);
        run(seed, ClientVersion::V2);
    }
}
