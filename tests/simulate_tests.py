"""Tests of tests/simulate, with shell scripts in place of the test binaries."""

import importlib.machinery
import importlib.util
import sys
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest


def load_script() -> ModuleType:
    loader = importlib.machinery.SourceFileLoader("simulate", str(Path(__file__).with_name("simulate")))
    spec = importlib.util.spec_from_loader(loader.name, loader)
    assert spec
    module = sys.modules[loader.name] = importlib.util.module_from_spec(spec)
    loader.exec_module(module)
    return module


simulate = load_script()
CLUSTER = simulate.simulation_of("cluster")

# The seed selects the outcome.
BINARY = """#!/bin/sh
case $MILENA_SEED_FROM in
1 | 4) printf "thread 'seed' panicked at a.rs:7:5:\\nkept-$MILENA_SEED_FROM ends at $MILENA_SEED_FROM: []\\n"
       printf "thread 'main' panicked at seeds.rs:1:1:\\nseeds that failed\\n"; exit 101 ;;
2) exec sleep 600 ;;
3) kill -ABRT $$ ;;
5) echo "test result: ok. 0 passed" ;;
*) echo "test tests::a_cluster_keeps_records ... ok" ;;
esac
"""


def run_seeds(directory: Path, seeds: int) -> Any:
    """Runs a campaign over the seeds from 0."""
    binary = directory / "tests"
    binary.write_text(BINARY)
    binary.chmod(0o755)

    class Counted(simulate.Campaign):  # type: ignore[misc, name-defined]
        def has_time(self) -> bool:
            return bool(self.next_seed < seeds)

    campaign = Counted({CLUSTER.crate: binary}, [CLUSTER], 0, 0, 3)
    campaign.run(1)
    return campaign


def test_a_campaign_continues_after_each_kind_of_failure_and_groups_them(tmp_path: Path) -> None:
    report = run_seeds(tmp_path, 7).report()
    assert report.partition("\n\n")[2].splitlines() == [
        "2 × a.rs:7: kept-1 ends at 1: []",
        "    tests/simulate replay cluster 1",
        "    tests/simulate replay cluster 4",
        "",
        "1 × hang: the run did not end within 3 s",
        "    tests/simulate replay cluster 2",
        "",
        "1 × SIGABRT: the process ended without a panic",
        "    tests/simulate replay cluster 3",
        "",
        "1 × no test: no test is named a_cluster_keeps; update tests/simulate",
        "    tests/simulate replay cluster 5",
        "",
        "2 passed, 5 failed",
    ]


def test_no_seed_runs_twice_and_every_simulation_gets_a_turn() -> None:
    campaign = simulate.Campaign({}, simulate.SIMULATIONS, 10, 0, 1)
    runs = [campaign.take_run() for _ in range(len(simulate.SIMULATIONS))]
    assert {simulation for simulation, _ in runs} == set(simulate.SIMULATIONS)
    seeds = [seed + step for simulation, seed in runs for step in range(simulation.seeds_per_run)]
    assert seeds == list(range(10, 10 + len(seeds)))


@pytest.mark.parametrize("words", ["", "30", "0s", "1m clutser", "1m --jobs 0", "replay cluster", "replay cluster -1"])
def test_bad_arguments_are_rejected_before_the_build(words: str) -> None:
    with pytest.raises(SystemExit) as exit:
        simulate.parse_arguments(words.split())
    assert exit.value.code == 2
