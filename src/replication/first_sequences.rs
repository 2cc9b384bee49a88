//! The lowest sequence that each transactional producer has tried to write to a partition.
//!
//! A log accepts any sequence from an unknown producer, because the producer's state may have
//! expired. If the first batch is rejected with a retriable error, the second must not take its
//! place: the first could then never be written. `actors::partition` records every attempt here,
//! and the log applies the result to unknown producers only. Source: Kafka's
//! `VerificationStateEntry`.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_wire::model::{Moment, ProducerEpoch, ProducerId};

/// The maximum number of entries. The map is cleared when it is full.
const PRODUCERS_MAX: usize = 1_000;
/// How long an attempt is kept. Its transaction may have ended under another leader, whose marker
/// is not seen here.
const REMEMBERED_FOR: Duration = Duration::from_secs(15 * 60);

/// The lowest sequence and the time of the last attempt, by producer and epoch.
#[derive(Debug, Default)]
pub struct FirstSequences(BTreeMap<(ProducerId, i16), (i32, Moment)>);

impl FirstSequences {
    /// Records an attempt to write a batch that starts at `sequence`.
    pub fn note(&mut self, (id, epoch): (ProducerId, ProducerEpoch), sequence: i32, now: Moment) {
        let earlier = self.0.remove(&(id, epoch.0));
        let lowest = earlier
            .filter(|(_, at)| now < *at + REMEMBERED_FOR)
            .map_or(sequence, |(lowest, _)| lowest.min(sequence));
        if self.0.len() >= PRODUCERS_MAX {
            self.0.clear();
        }
        self.0.insert((id, epoch.0), (lowest, now));
    }

    /// The lowest sequence that the producer has attempted.
    pub fn lowest(&self, (id, epoch): (ProducerId, ProducerEpoch)) -> Option<i32> {
        self.0.get(&(id, epoch.0)).map(|(lowest, _)| *lowest)
    }

    /// Forgets the attempts of a transaction that has ended, or that its coordinator does not know.
    pub fn forget(&mut self, (id, epoch): (ProducerId, ProducerEpoch)) {
        self.0.remove(&(id, epoch.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRODUCER: (ProducerId, ProducerEpoch) = (ProducerId(7), ProducerEpoch(0));

    #[test]
    fn the_lowest_attempt_counts_until_it_expires() {
        let mut sequences = FirstSequences::default();
        for sequence in [6, 5, 7] {
            sequences.note(PRODUCER, sequence, Moment(0));
        }
        assert_eq!(sequences.lowest(PRODUCER), Some(5));
        sequences.note(PRODUCER, 90, Moment(0) + REMEMBERED_FOR);
        assert_eq!(sequences.lowest(PRODUCER), Some(90));
    }
}
