use super::*;
use crate::consumer::settings::ConsumerSettings;
use crate::settings::Settings;
use milena_wire::model::Uuid;

const TOPIC: TopicId = Uuid([1; 16]);
const INTERVAL: Duration = Duration::from_secs(5);

fn member(now: Instant) -> ReconciledMember {
    let settings = Settings::new(&[("group.id", "readers")]);
    let settings = ConsumerSettings::new(&settings).unwrap().group.unwrap();
    let pause = Duration::from_millis(100);
    let mut member = ReconciledMember::new(&Rc::new(settings), "me".to_owned(), pause, now);
    member.subscribe(Subscribed::Topics(vec!["a".into()]), now);
    member
}

fn assigned(epoch: i32, numbers: Option<&[i32]>) -> Result<Answer, ClientError> {
    let partition = |number: &i32| (TOPIC, TopicPartition::new("a", *number));
    Ok(Answer::Reconciled(Reconciled {
        member_id: None,
        epoch,
        heartbeat_interval: INTERVAL,
        assigned: numbers.map(|numbers| numbers.iter().map(partition).collect()),
        is_whole: true,
    }))
}

/// What it does now, in a few words.
fn steps(member: &mut ReconciledMember, now: Instant) -> Vec<String> {
    let numbers = |partitions: &[TopicPartition]| {
        let numbers = partitions.iter().map(|one| one.partition);
        format!("{:?}", numbers.collect::<Vec<_>>())
    };
    let steps = member.steps(now).into_iter().map(|step| match step {
        Step::Ask(Question::Reconcile(said)) => {
            let owned = said
                .owned
                .map(|owned| owned.into_iter().map(|(_, number)| number));
            let owned = owned.map(Iterator::collect::<Vec<_>>);
            format!("wants {}, has {owned:?}", said.subscribed.is_some())
        }
        Step::Release {
            partitions,
            is_lost,
        } => match is_lost {
            true => format!("lose {}", numbers(&partitions)),
            false => format!("release {}", numbers(&partitions)),
        },
        Step::Take(partitions) => format!("take {}", numbers(&partitions)),
        other => format!("{other:?}"),
    });
    steps.collect()
}

#[test]
fn a_member_says_what_has_changed_and_takes_what_it_is_given() {
    let now = Instant::now();
    let mut member = member(now);
    assert_eq!(steps(&mut member, now), ["wants true, has Some([])"]);
    member.handle_answer(assigned(1, Some(&[0, 1])), now);
    let taken = ["take [0, 1]", "wants false, has Some([0, 1])"];
    assert_eq!(steps(&mut member, now), taken);
    member.handle_answer(assigned(1, None), now);
    assert_eq!(steps(&mut member, now), [""; 0]);
    let now = member.next_timeout().unwrap();
    assert_eq!(steps(&mut member, now), ["wants false, has None"]);
}

#[test]
fn the_coordinator_hears_that_partitions_are_free_when_they_are() {
    let now = Instant::now();
    let mut member = member(now);
    steps(&mut member, now);
    member.handle_answer(assigned(1, Some(&[0, 1])), now);
    steps(&mut member, now);
    member.handle_answer(assigned(1, Some(&[1, 2])), now);
    assert_eq!(steps(&mut member, now), ["release [0]"]);
    let now = member.next_timeout().unwrap();
    assert_eq!(steps(&mut member, now), ["wants false, has None"]);
    member.handle_answer(assigned(1, None), now);
    member.handle_released(now);
    let taken = ["take [2]", "wants false, has Some([1, 2])"];
    assert_eq!(steps(&mut member, now), taken);
}

#[test]
fn who_is_fenced_loses_everything_before_it_joins_again() {
    let now = Instant::now();
    let mut member = member(now);
    steps(&mut member, now);
    member.handle_answer(assigned(3, Some(&[0])), now);
    steps(&mut member, now);
    let fenced = ClientError::Refused {
        code: ErrorCode::FencedMemberEpoch,
        message: None,
    };
    member.handle_answer(Err(fenced), now);
    assert_eq!(steps(&mut member, now), ["lose [0]"]);
    assert_eq!(member.next_timeout(), None);
    member.handle_released(now);
    assert_eq!(member.metadata().generation, 0);
    let now = member.next_timeout().unwrap();
    assert_eq!(steps(&mut member, now), ["wants true, has Some([])"]);
}

#[test]
fn after_an_answer_that_did_not_come_everything_is_said_again() {
    let now = Instant::now();
    let mut member = member(now);
    steps(&mut member, now);
    member.handle_answer(assigned(1, Some(&[0])), now);
    steps(&mut member, now);
    member.handle_answer(Err(ClientError::Undecided("broken".to_owned())), now);
    assert_eq!(steps(&mut member, now), [""; 0]);
    let now = member.next_timeout().unwrap();
    assert_eq!(steps(&mut member, now), ["wants true, has Some([0])"]);
}
