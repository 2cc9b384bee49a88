//! Deterministic random values for the tests of the hand-written codecs.

use bytes::Bytes;

use crate::model::Uuid;
use crate::protocol::messages::StrBytes;
use milena_random::SplitMix64;

/// A seeded source of field values.
pub(crate) struct Sample(SplitMix64);

impl Sample {
    pub(crate) fn new(seed: u64) -> Sample {
        Sample(SplitMix64::new(seed))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0.index(bound)
    }

    pub(crate) fn flag(&mut self) -> bool {
        self.below(2) == 1
    }

    pub(crate) fn text(&mut self) -> String {
        // Long ones need two bytes for a compact length.
        let length = if self.below(8) == 0 {
            200
        } else {
            self.below(12)
        };
        (0..length)
            .map(|_| char::from(b'a' + self.below(26) as u8))
            .collect()
    }

    pub(crate) fn name(&mut self) -> StrBytes {
        StrBytes::from(self.text())
    }

    pub(crate) fn bytes(&mut self) -> Bytes {
        let length = match self.below(6) {
            0 => 20_000,
            1 => 0,
            _ => self.below(300),
        };
        (0..length).map(|i| i as u8).collect()
    }

    pub(crate) fn uuid(&mut self) -> Uuid {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&self.next().to_be_bytes());
        Uuid(id)
    }

    /// Applies a few random mutations: bit flips, truncation, insertion, deletion and extreme
    /// values.
    pub(crate) fn mutate(&mut self, bytes: &[u8]) -> Bytes {
        let mut bytes = bytes.to_vec();
        for _ in 0..=self.below(3) {
            let at = self.below(bytes.len());
            match self.below(5) {
                0 => bytes.truncate(at),
                1 => bytes.insert(at, self.next() as u8),
                2 if !bytes.is_empty() => {
                    bytes.remove(at);
                }
                3 if !bytes.is_empty() => bytes[at] = [0, 0xff, 0x7f, 0x80][self.below(4)],
                _ if !bytes.is_empty() => bytes[at] ^= 1 << self.below(8),
                _ => {}
            }
        }
        bytes.into()
    }
}
