//! Tests of the table of problems, in paused time.

use tokio::time::sleep;

use super::*;
use milena_wire::model::health::Kind;

const NODE: BrokerId = BrokerId(1);
const WALL: Timestamp = Timestamp(100_000);
const SECOND: Duration = Duration::from_secs(1);

fn problem(severity: Severity, message: &str) -> Problem {
    Problem::new(severity, Kind::LogDamaged, message.to_owned(), "repair it")
}

fn messages(problems: &Problems) -> Vec<String> {
    let current = problems.current(NODE, WALL);
    current.into_iter().map(|it| it.message).collect()
}

#[tokio::test(start_paused = true)]
async fn a_delayed_alarm_keeps_its_start_and_ends_with_its_owner() {
    let problems = Problems::default();
    let mut alarm = problems.alarm();
    for attempt in ["first", "second\n"] {
        alarm.raise_after(2 * SECOND, problem(Severity::Warning, attempt));
        assert!(messages(&problems).is_empty());
        sleep(SECOND).await;
    }
    assert_eq!(messages(&problems), [r"node 1: second\n"]);
    assert_eq!(
        problems.current(NODE, WALL)[0].since,
        Some(Timestamp(98_000))
    );
    drop(alarm);
    assert!(messages(&problems).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_repeated_failure_is_one_problem_that_expires() {
    let problems = Problems::default();
    for attempt in ["first", "second", "third"] {
        problems.raise_for(2 * SECOND, problem(Severity::Warning, attempt));
        sleep(SECOND).await;
        assert_eq!(messages(&problems), [format!("node 1: {attempt}")]);
    }
    sleep(SECOND).await;
    assert!(messages(&problems).is_empty());
}

#[test]
fn the_partitions_of_one_problem_are_merged() {
    let problems = Problems::default();
    problems.add_check("many", || {
        let mild = |index| problem(Severity::Warning, "mild").in_partition(format!("t-{index}"));
        (1..9).map(mild).collect()
    });
    let mut alarm = problems.alarm();
    alarm.raise(problem(Severity::Critical, "bad").in_partition("t-0"));
    assert_eq!(messages(&problems), ["node 1, 9 partitions: bad"]);
    assert_eq!(problems.current(NODE, WALL)[0].partitions.len(), 5);
    assert_eq!(
        problems.of_partition(NODE, WALL, "t-8")[0].message,
        "node 1: mild"
    );
    assert!(problems.of_partition(NODE, WALL, "t-9").is_empty());
}

#[test]
fn only_a_start_an_end_and_a_new_severity_are_logged() {
    let mut log = ProblemLog::default();
    let mut lines = Vec::new();
    for (time, severity) in (1..).zip([Severity::Notice, Severity::Notice, Severity::Critical]) {
        let problems = vec![problem(severity, &format!("at {time}"))];
        lines.extend(log.replace(problems, Timestamp(time)));
        assert_eq!(log.problems()[0].since, Some(Timestamp(1)));
    }
    lines.extend(log.replace(Vec::new(), WALL));
    let text = String::from_iter(
        lines
            .iter()
            .map(|(level, line)| format!("{level} {line}\n")),
    );
    expect_test::expect![[r"
        INFO notice [log-damaged]: at 1; advice: repair it; runbook: docs/operations/runbooks.md#a-log-is-damaged
        WARN critical [log-damaged]: at 3; advice: repair it; runbook: docs/operations/runbooks.md#a-log-is-damaged
        INFO cleared [log-damaged]: at 3
    "]]
    .assert_eq(&text);
}
