//! The keys and values that `perf produce` sends.

use std::borrow::Cow;
use std::num::NonZeroU64;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use regex::bytes::Regex;

use crate::cli::session::read_file;

/// Values are cut out of so many letters, more than a batch has: else they would compress to nothing.
const LETTERS: usize = 4 << 20;

/// What is in the records.
#[derive(Debug, Args)]
pub(super) struct RecordsArguments {
    /// The size of each, in bytes
    #[arg(long, value_name = "BYTES", group = "payload", required_unless_present_any = ["payload_file", "payload_monotonic"])]
    record_size: Option<u32>,
    /// The lines of a file instead, one after the other
    #[arg(long, value_name = "FILE", group = "payload")]
    payload_file: Option<PathBuf>,
    /// What parts them there
    #[arg(long, value_name = "PATTERN", default_value = r"\n")]
    payload_delimiter: Regex,
    /// Numbers instead, one after the other
    #[arg(long, group = "payload")]
    payload_monotonic: bool,
    /// Which keys they have
    #[arg(long, value_enum, default_value_t, requires_ifs = [("range", "record_key_range"), ("random", "record_key_range")])]
    key_distribution: Keys,
    /// Keys are numbers below this
    #[arg(long, value_name = "COUNT", requires = "key_distribution")]
    record_key_range: Option<NonZeroU64>,
    /// The same seed gives the same records
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    random_seed: u64,
}

#[derive(Debug, Clone, Copy, Default, ValueEnum)]
enum Keys {
    /// No keys
    #[default]
    None,
    /// One after the other
    Range,
    /// By chance
    Random,
}

enum Values {
    Letters { all: Vec<u8>, size: usize },
    Parts(Vec<Vec<u8>>),
    Numbers,
}

/// See the module.
pub(super) struct Records<'a> {
    arguments: &'a RecordsArguments,
    values: Values,
}

impl RecordsArguments {
    /// The error is a sentence.
    pub(super) fn records(&self) -> Result<Records<'_>, String> {
        let values = if let Some(path) = &self.payload_file {
            let file = read_file(path)?;
            let parts = self.payload_delimiter.split(&file).map(<[u8]>::to_vec);
            let parts: Vec<_> = parts.filter(|part| !part.is_empty()).collect();
            if parts.is_empty() {
                return Err(format!("{} has no lines", path.display()));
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

    /// The number at this place of the seed's sequence (SplitMix64).
    fn random(&self, at: u64) -> u64 {
        let mix = |bits: u64, shift, factor| {
            u64::wrapping_mul(bits ^ u64::wrapping_shr(bits, shift), factor)
        };
        let state = at
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .wrapping_add(self.random_seed);
        let mixed = mix(
            mix(state, 30, 0xbf58_476d_1ce4_e5b9),
            27,
            0x94d0_49bb_1331_11eb,
        );
        mixed ^ (mixed >> 31)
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
