//! Generates the keys and values for `milena perf produce`.

use std::borrow::Cow;
use std::num::NonZeroU64;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use regex::bytes::Regex;

use crate::client_properties::read_file;
use milena_random::SplitMix64;

/// The size of the pool of random letters from which values are sliced. It exceeds a batch, so that
/// values do not compress unrealistically well.
const LETTERS: usize = 4 << 20;

/// Selects the record contents.
#[derive(Debug, Args)]
pub(super) struct RecordsArguments {
    /// Size of each record value in bytes
    #[arg(long, value_name = "BYTES", group = "payload", required_unless_present_any = ["payload_file", "payload_monotonic"])]
    record_size: Option<u32>,
    /// Use the lines of this file as values, in rotation
    #[arg(long, value_name = "FILE", group = "payload")]
    payload_file: Option<PathBuf>,
    /// Regular expression that separates the values in --payload-file
    #[arg(long, value_name = "PATTERN", default_value = r"\n")]
    payload_delimiter: Regex,
    /// Use increasing numbers as values
    #[arg(long, group = "payload")]
    payload_monotonic: bool,
    /// How record keys are generated
    #[arg(long, value_enum, default_value_t, requires_ifs = [("range", "record_key_range"), ("random", "record_key_range")])]
    key_distribution: Keys,
    /// Number of distinct keys; keys range from 0 to COUNT-1
    #[arg(long, value_name = "COUNT", requires = "key_distribution")]
    record_key_range: Option<NonZeroU64>,
    /// Seed for the random keys and values
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    random_seed: u64,
}

#[derive(Debug, Clone, Copy, Default, ValueEnum)]
enum Keys {
    /// No keys
    #[default]
    None,
    /// Cycle through the key range
    Range,
    /// Pick keys at random from the key range
    Random,
}

enum Values {
    Letters { all: Vec<u8>, size: usize },
    Parts(Vec<Vec<u8>>),
    Numbers,
}

/// A deterministic source of keys and values, by record number.
pub(super) struct Records<'a> {
    arguments: &'a RecordsArguments,
    values: Values,
}

impl RecordsArguments {
    /// Creates the generator, reading `--payload-file` if given.
    pub(super) fn records(&self) -> Result<Records<'_>, String> {
        let values = if let Some(path) = &self.payload_file {
            let file = read_file(path)?;
            let parts: Vec<_> = self
                .payload_delimiter
                .split(&file)
                .map(<[u8]>::to_vec)
                .filter(|part| !part.is_empty())
                .collect();
            if parts.is_empty() {
                return Err(format!("{} contains no payloads", path.display()));
            }
            Values::Parts(parts)
        } else if let Some(size) = self.record_size {
            let letters = (0..).map(|at| b'A' + (self.random(at) % 26) as u8);
            let size = size as usize;
            let all = letters.take(LETTERS + size).collect();
            Values::Letters { all, size }
        } else {
            Values::Numbers
        };
        Ok(Records {
            arguments: self,
            values,
        })
    }

    /// Returns the element at index `at` of the seed's SplitMix64 sequence.
    fn random(&self, at: u64) -> u64 {
        SplitMix64::value_at(self.random_seed, at)
    }
}

impl Records<'_> {
    pub(super) fn key(&self, number: u64) -> Option<String> {
        let key = match self.arguments.key_distribution {
            Keys::None => return None,
            Keys::Range => number,
            Keys::Random => self.arguments.random(number),
        };
        Some((key % self.arguments.record_key_range?).to_string())
    }

    pub(super) fn value(&self, number: u64) -> Cow<'_, [u8]> {
        let at = number as usize;
        match &self.values {
            Values::Letters { all, size } => {
                all[at.wrapping_mul(*size) % LETTERS..][..*size].into()
            }
            Values::Parts(parts) => parts[at % parts.len()].as_slice().into(),
            Values::Numbers => number.to_string().into_bytes().into(),
        }
    }
}
