use super::*;
use crate::consumer::settings::ConsumerSettings;
use crate::settings::Settings;
use milena_wire::model::Uuid;

const TOPIC: TopicId = Uuid([1; 16]);
const INTERVAL: Duration = Duration::from_secs(5);

fn member(now: Instant) -> ConsumerProtocolMember {
    let settings = Settings::new(&[("group.id", "readers")]);
    let settings = ConsumerSettings::new(&settings).unwrap().group.unwrap();
    let backoff = Duration::from_millis(100);
    let mut member = ConsumerProtocolMember::new(&Rc::new(settings), "me".to_owned(), backoff, now);
    member.subscribe(Subscribed::Topics(vec!["a".into()]), now);
    member
}

fn assigned(epoch: i32, numbers: Option<&[i32]>) -> Result<GroupResponse, ClientError> {
    let partition = |number: &i32| (TOPIC, TopicPartition::new("a", *number));
    Ok(GroupResponse::Reconciled(Reconciled {
        member_id: None,
        epoch,
        heartbeat_interval: INTERVAL,
        assigned: numbers.map(|numbers| numbers.iter().map(partition).collect()),
        is_whole: true,
    }))
}

/// Returns the member's pending steps as short strings.
fn steps(member: &mut ConsumerProtocolMember, now: Instant) -> Vec<String> {
    let numbers = |partitions: &[TopicPartition]| {
        let numbers = partitions.iter().map(|item| item.partition);
        format!("{:?}", numbers.collect::<Vec<_>>())
    };
    member
        .steps(now)
        .into_iter()
        .map(|step| match step {
            Step::Request(GroupRequest::Reconcile(sent)) => {
                let owned = sent
                    .owned
                    .map(|owned| owned.into_iter().map(|(_, number)| number))
                    .map(Iterator::collect::<Vec<_>>);
                format!("wants {}, has {owned:?}", sent.subscribed.is_some())
            }
            Step::Release {
                partitions,
                is_lost,
            } => {
                if is_lost {
                    format!("lose {}", numbers(&partitions))
                } else {
                    format!("release {}", numbers(&partitions))
                }
            }
            Step::Take(partitions) => format!("take {}", numbers(&partitions)),
            other => format!("{other:?}"),
        })
        .collect()
}

#[test]
fn heartbeat_sends_only_changes_and_acknowledges_the_assignment() {
    let now = Instant::now();
    let mut member = member(now);
    assert_eq!(steps(&mut member, now), ["wants true, has Some([])"]);
    member.handle_response(assigned(1, Some(&[0, 1])), now);
    let taken = ["take [0, 1]", "wants false, has Some([0, 1])"];
    assert_eq!(steps(&mut member, now), taken);
    member.handle_response(assigned(1, None), now);
    assert_eq!(steps(&mut member, now), [""; 0]);
    let now = member.next_timeout().unwrap();
    assert_eq!(steps(&mut member, now), ["wants false, has None"]);
}

#[test]
fn revocation_is_acknowledged_only_after_release() {
    let now = Instant::now();
    let mut member = member(now);
    steps(&mut member, now);
    member.handle_response(assigned(1, Some(&[0, 1])), now);
    steps(&mut member, now);
    member.handle_response(assigned(1, Some(&[1, 2])), now);
    assert_eq!(steps(&mut member, now), ["release [0]"]);
    let now = member.next_timeout().unwrap();
    assert_eq!(steps(&mut member, now), ["wants false, has None"]);
    member.handle_response(assigned(1, None), now);
    member.handle_released(now);
    let taken = ["take [2]", "wants false, has Some([1, 2])"];
    assert_eq!(steps(&mut member, now), taken);
}

#[test]
fn fenced_member_loses_its_partitions_before_rejoining() {
    let now = Instant::now();
    let mut member = member(now);
    steps(&mut member, now);
    member.handle_response(assigned(3, Some(&[0])), now);
    steps(&mut member, now);
    let fenced = ClientError::Refused {
        code: ErrorCode::FencedMemberEpoch,
        message: None,
    };
    member.handle_response(Err(fenced), now);
    assert_eq!(steps(&mut member, now), ["lose [0]"]);
    assert_eq!(member.next_timeout(), None);
    member.handle_released(now);
    assert_eq!(member.metadata().generation, 0);
    let now = member.next_timeout().unwrap();
    assert_eq!(steps(&mut member, now), ["wants true, has Some([])"]);
}

#[test]
fn full_heartbeat_follows_a_lost_response() {
    let now = Instant::now();
    let mut member = member(now);
    steps(&mut member, now);
    member.handle_response(assigned(1, Some(&[0])), now);
    steps(&mut member, now);
    member.handle_response(Err(ClientError::Undecided("broken".to_owned())), now);
    assert_eq!(steps(&mut member, now), [""; 0]);
    let now = member.next_timeout().unwrap();
    assert_eq!(steps(&mut member, now), ["wants true, has Some([0])"]);
}
