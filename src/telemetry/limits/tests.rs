use expect_test::expect;
use tokio::time::sleep;

use super::*;

fn limit() -> Limit {
    Limit::new("milena.groups.max", "groups", "delete unused groups")
}

fn severity(limit: &mut Limit, level: Level) -> Option<Severity> {
    limit.observe(level, &|| None).map(|it| it.severity)
}

fn refused(used: usize, max: usize, refusals: u64) -> Level {
    Level {
        refusals,
        ..Level::new(used, max)
    }
}

#[tokio::test(start_paused = true)]
async fn only_lasting_use_warns_and_names_the_holder_and_the_command() {
    let mut limit = limit();
    for used in [100, 79, 80] {
        assert_eq!(severity(&mut limit, Level::new(used, 100)), None);
        sleep(PEAK_DURATION_MAX).await;
    }
    let problem = limit.observe(Level::new(80, 100), &|| Some(("job-*".to_owned(), 70)));
    expect![[r#"
        warning [limit-nearly-reached]: milena.groups.max is nearly reached: 80 of 100 groups are in use, 70 of them by job-*
          advice: delete unused groups, or raise the limit: milena configs --alter --entity-type brokers --entity-default --add-config milena.groups.max=200
          runbook: docs/operations/runbooks.md#a-limit-is-reached
    "#]]
    .assert_eq(&problem.unwrap().to_string());
    assert_eq!(severity(&mut limit, Level::new(79, 100)), None);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_critical_until_time_passes_or_room_is_made() {
    let mut limit = limit();
    let critical = Some(Severity::Critical);
    assert_eq!(severity(&mut limit, refused(60, 100, 1)), critical);
    sleep(REFUSAL_DURATION / 2).await;
    assert_eq!(severity(&mut limit, refused(60, 100, 1)), critical);
    sleep(REFUSAL_DURATION / 2).await;
    assert_eq!(severity(&mut limit, refused(60, 100, 1)), None);
    assert_eq!(severity(&mut limit, refused(60, 100, 2)), critical);
    assert_eq!(severity(&mut limit, refused(40, 100, 2)), None);
    assert_eq!(severity(&mut limit, refused(90, 100, 3)), critical);
    assert_eq!(severity(&mut limit, refused(90, 200, 4)), None);
}

#[tokio::test(start_paused = true)]
async fn a_lasting_wait_is_critical_unless_the_limit_is_a_quota() {
    let full = Level {
        is_blocking: true,
        ..Level::new(5, 5)
    };
    for (mut limit, expected) in [
        (limit(), Severity::Critical),
        (limit().quota(), Severity::Notice),
    ] {
        assert_eq!(severity(&mut limit, full), None);
        sleep(PEAK_DURATION_MAX).await;
        assert_eq!(severity(&mut limit, full), Some(expected));
    }
}
