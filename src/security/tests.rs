//! Runs the checks of [`parser_checks`] on mutated seed inputs. The random seed is fixed, so every run is the same.

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use crate::parser_checks;

const CASES: u32 = 1000;

/// Bytes that are significant in DER, JSON, JAAS or SASL.
const SIGNIFICANT: &[u8] = b"\x00\x01\x02\x04\x24\x30\x7f\x80\x81\x84\xa0\xff\"'\\,=;{}.-9";

fn mutate(input: &mut Vec<u8>, (operation, position, byte): (u8, Index, u8)) {
    if input.is_empty() {
        return;
    }
    let position = position.index(input.len());
    match operation {
        0 => input.truncate(position),
        1 => input.insert(position, byte),
        2 => drop(input.remove(position)),
        3 => input.extend_from_within(position..),
        // Replacement is the most frequent, because it keeps the lengths valid.
        _ => input[position] = byte,
    }
}

fn run(name: &str, check: fn(&[u8])) {
    let directory = format!(
        "{}/../../tests/fixtures/parsers/{name}",
        env!("CARGO_MANIFEST_DIR")
    );
    let mut seeds: Vec<Vec<u8>> = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| std::fs::read(entry.unwrap().path()).unwrap())
        .collect();
    seeds.sort();
    seeds.iter().for_each(|seed| check(seed));
    let byte = prop_oneof![any::<u8>(), select(SIGNIFICANT)];
    let mutations = proptest::collection::vec((0..12_u8, any::<Index>(), byte), 1..4);
    let config = Config {
        cases: CASES,
        failure_persistence: None,
        ..Config::default()
    };
    TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha))
        .run(&(select(seeds), mutations), |(mut input, mutations)| {
            for mutation in mutations {
                mutate(&mut input, mutation);
            }
            check(&input);
            Ok(())
        })
        .unwrap();
}

macro_rules! mutated_input_tests {
    ($($name:ident),*) => {
        $(
            #[test]
            fn $name() {
                run(stringify!($name), parser_checks::$name);
            }
        )*
    };
}

mutated_input_tests!(
    der,
    certificate,
    crl,
    pkcs12,
    jks,
    pem,
    jwt,
    jwks,
    jaas,
    mapping_rules,
    sasl
);
