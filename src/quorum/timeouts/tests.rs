//! How the timeouts grow and shrink.

use tokio::time::sleep;

use super::*;
use milena_config::ServerConfig;

const SECOND: Duration = Duration::from_secs(1);

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

#[tokio::test(start_paused = true)]
async fn ordinary_delays_and_slow_disks_leave_the_leader_timeout_alone() {
    let timeouts = Timeouts::default();
    timeouts.record_lateness(ms(150));
    timeouts.record_response(SECOND);
    timeouts.record_write(SECOND);
    timeouts.record_write(SECOND);
    assert_eq!((timeouts.leader(), timeouts.delay()), (ms(700), SECOND));
}

#[tokio::test(start_paused = true)]
async fn one_stall_counts_once_however_many_requests_it_delays() {
    let timeouts = Timeouts::default();
    for _ in 0..10 {
        timeouts.record_response(ms(30_000));
        sleep(ms(1)).await;
    }
    timeouts.record_lateness(ms(30_000));
    timeouts.record_write(ms(30_000));
    assert_eq!((timeouts.delay(), timeouts.leader()), (FIRST_STEP, ms(950)));
}

#[tokio::test(start_paused = true)]
async fn lasting_delays_raise_the_timeouts_until_they_end() {
    let timeouts = Timeouts::default();
    for _ in 0..3 {
        sleep(SECOND).await;
        timeouts.record_lateness(SECOND);
    }
    assert_eq!(timeouts.leader(), ms(3_200));
    assert_eq!(timeouts.extend(SECOND, 2), ms(3_000));
    sleep(MEMORY / 2).await;
    assert_eq!(timeouts.leader(), ms(1_700));
    sleep(MEMORY / 2).await;
    assert_eq!(timeouts.leader(), ms(700));
    assert_eq!(timeouts.extend(SECOND, 2), SECOND);
}

#[tokio::test(start_paused = true)]
async fn failed_elections_double_the_delay_up_to_a_limit() {
    let timeouts = Timeouts::default();
    let delays = [(); 8].map(|()| {
        timeouts.back_off();
        timeouts.delay().as_millis()
    });
    assert_eq!(delays, [100, 200, 400, 800, 1_600, 3_200, 5_000, 5_000]);
    assert_eq!(timeouts.election(ms(60_000)), ms(20_100));
}

#[test]
fn only_keys_that_are_set_replace_the_defaults() {
    let settings =
        |set: &[(&str, &str)]| TimeoutSettings::new(&ServerConfig::embedded(set).unwrap().tables());
    assert_eq!(settings(&[]), TimeoutSettings::default());
    let set = settings(&[
        ("controller.quorum.fetch.timeout.ms", "2000"),
        ("controller.quorum.election.timeout.ms", "1000"),
        ("controller.quorum.election.backoff.max.ms", "0"),
        ("controller.quorum.request.timeout.ms", "9000"),
        ("controller.quorum.retry.backoff.ms", "50"),
    ]);
    let expected = TimeoutSettings {
        leader: ms(2_000),
        election: SECOND,
        jitter: ms(10),
        request: ms(9_000),
        backoff: ms(50),
    };
    assert_eq!((set, set.heartbeat()), (expected, HEARTBEAT_INTERVAL));
    let quick = settings(&[("controller.quorum.fetch.timeout.ms", "350")]);
    assert_eq!(quick.heartbeat(), ms(100));
}
