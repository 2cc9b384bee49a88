use super::*;
use crate::consumer::group::MemberOfGroup;
use crate::consumer::settings::ConsumerSettings;
use crate::settings::Settings;

const BACKOFF: Duration = Duration::from_millis(100);

fn member(settings: &[(&str, &str)], now: Instant) -> ClassicMember {
    let settings = Settings::new(&[("group.id", "readers")]).and(settings);
    let settings = ConsumerSettings::new(&settings).unwrap().group.unwrap();
    let mut member = ClassicMember::new(Rc::new(settings), BACKOFF, now);
    member.subscribe(Subscribed::Topics(vec![Arc::from("a")]), now);
    member
}

fn cooperative(now: Instant) -> ClassicMember {
    member(
        &[("partition.assignment.strategy", "cooperative-sticky")],
        now,
    )
}

fn partitions(numbers: &[i32]) -> Vec<TopicPartition> {
    numbers
        .iter()
        .map(|number| TopicPartition::new("a", *number))
        .collect()
}

/// Returns the member's pending steps as short strings.
fn steps(member: &mut ClassicMember, now: Instant) -> Vec<String> {
    let numbers = |partitions: &[TopicPartition]| {
        let numbers = partitions.iter().map(|item| item.partition);
        format!("{:?}", numbers.collect::<Vec<_>>())
    };
    member
        .steps(now)
        .into_iter()
        .map(|step| match step {
            Step::Request(GroupRequest::Join(_)) => "join".to_owned(),
            Step::Request(GroupRequest::Sync(_, assignments)) => {
                format!("sync for {}", assignments.len())
            }
            Step::Request(GroupRequest::Heartbeat) => "heartbeat".to_owned(),
            Step::Request(other) => format!("{other:?}"),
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
            Step::Fail(error) => format!("fail: {error}"),
        })
        .collect()
}

fn refused(code: ErrorCode) -> Result<GroupResponse, ClientError> {
    Err(ClientError::Refused {
        code,
        message: None,
    })
}

fn joined(generation: i32, led: bool) -> Result<GroupResponse, ClientError> {
    let subscription = Subscription {
        version: 3,
        topics: vec![Arc::from("a")],
        user_data: None,
        owned: Vec::new(),
        generation: -1,
        rack_id: None,
    };
    let me = MemberOfGroup {
        member_id: "me".to_owned(),
        instance_id: None,
        subscription,
    };
    let led = led.then(|| LeaderView {
        members: vec![me],
        partitions: BTreeMap::from([(Arc::from("a"), 2)]),
    });
    Ok(GroupResponse::Joined(Joined {
        member_id: "me".to_owned(),
        generation,
        strategy: Strategy::Range,
        led,
    }))
}

/// Takes the member through JoinGroup and SyncGroup.
fn join(member: &mut ClassicMember, generation: i32, numbers: &[i32], now: Instant) {
    assert_eq!(steps(member, now), ["join"]);
    member.handle_response(joined(generation, false), now);
    assert_eq!(steps(member, now), ["sync for 0"]);
    member.handle_response(Ok(GroupResponse::Synced(partitions(numbers))), now);
}

fn next_heartbeat(
    member: &mut ClassicMember,
    response: Result<GroupResponse, ClientError>,
) -> Instant {
    let now = member.next_timeout().unwrap();
    assert_eq!(steps(member, now), ["heartbeat"]);
    member.handle_response(response, now);
    now
}

#[test]
fn member_rejoins_with_its_assigned_id_and_assigns_as_leader() {
    let now = Instant::now();
    let mut member = member(&[], now);
    assert_eq!(steps(&mut member, now), ["join"]);
    assert_eq!(steps(&mut member, now), [""; 0], "a request is in flight");
    member.handle_response(Ok(GroupResponse::MemberIdRequired("me".to_owned())), now);
    assert_eq!(member.metadata().member_id, "me");
    assert_eq!(steps(&mut member, now), ["join"]);
    member.handle_response(joined(1, true), now);
    assert_eq!(steps(&mut member, now), ["sync for 1"]);
    member.handle_response(Ok(GroupResponse::Synced(partitions(&[0, 1]))), now);
    assert_eq!(steps(&mut member, now), ["take [0, 1]"]);
    assert_eq!(member.metadata().generation, 1);
    let later = next_heartbeat(&mut member, Ok(GroupResponse::Unchanged));
    assert_eq!(later, now + Duration::from_secs(3));
    member.handle_topics(&|_| Some(2), later);
    assert_eq!(steps(&mut member, later), [""; 0]);
    member.handle_topics(&|_| Some(3), later);
    assert_eq!(steps(&mut member, later), ["release [0, 1]"]);
}

#[test]
fn eager_member_revokes_all_partitions_before_rejoining() {
    let now = Instant::now();
    let mut member = member(&[], now);
    join(&mut member, 1, &[0, 1], now);
    steps(&mut member, now);
    let now = next_heartbeat(&mut member, refused(ErrorCode::RebalanceInProgress));
    assert_eq!(steps(&mut member, now), ["release [0, 1]"]);
    let now = next_heartbeat(&mut member, refused(ErrorCode::RebalanceInProgress));
    assert_eq!(
        steps(&mut member, now),
        [""; 0],
        "the revocation is in progress"
    );
    member.handle_released(now);
    join(&mut member, 2, &[1], now + BACKOFF);
    assert_eq!(steps(&mut member, now), ["take [1]"]);
}

#[test]
fn cooperative_member_revokes_only_moved_partitions_and_rejoins() {
    let now = Instant::now();
    let mut member = cooperative(now);
    join(&mut member, 1, &[0, 1], now);
    steps(&mut member, now);
    let now = next_heartbeat(&mut member, refused(ErrorCode::RebalanceInProgress));
    join(&mut member, 2, &[0, 2], now);
    assert_eq!(steps(&mut member, now), ["release [1]"]);
    member.handle_released(now);
    assert_eq!(steps(&mut member, now), ["take [2]", "join"]);
}

#[test]
fn unknown_member_loses_its_partitions_and_rejoins_without_an_id() {
    let now = Instant::now();
    for mut member in [member(&[], now), cooperative(now)] {
        join(&mut member, 1, &[0], now);
        steps(&mut member, now);
        let now = next_heartbeat(&mut member, refused(ErrorCode::UnknownMemberId));
        assert_eq!(member.metadata().member_id, "");
        assert_eq!(steps(&mut member, now), ["lose [0]"]);
        member.handle_released(now);
        assert_eq!(steps(&mut member, now), ["join"]);
    }
}

#[test]
fn coordinator_change_keeps_the_membership() {
    let now = Instant::now();
    let mut member = member(&[], now);
    join(&mut member, 1, &[0], now);
    steps(&mut member, now);
    let now = next_heartbeat(&mut member, refused(ErrorCode::NotCoordinator));
    assert_eq!(steps(&mut member, now), [""; 0]);
    assert!(member.next_timeout().unwrap() > now);
    assert_eq!(member.metadata().generation, 1);
}

#[test]
fn member_leaves_on_poll_timeout_and_rejoins_on_the_next_poll() {
    let now = Instant::now();
    let mut member = member(&[], now);
    join(&mut member, 1, &[0], now);
    steps(&mut member, now);
    member.leave_on_poll_timeout();
    assert_eq!(steps(&mut member, now), ["lose [0]"]);
    member.handle_released(now);
    assert_eq!(steps(&mut member, now), [""; 0]);
    member.resume_polling(now);
    assert_eq!(steps(&mut member, now), ["join"]);
}

#[test]
fn fatal_error_is_reported_once() {
    let now = Instant::now();
    let mut member = member(&[], now);
    steps(&mut member, now);
    member.handle_response(refused(ErrorCode::GroupAuthorizationFailed), now);
    let [failed] = &steps(&mut member, now)[..] else {
        panic!("one step");
    };
    assert!(failed.starts_with("fail: "), "{failed}");
    assert_eq!(member.next_timeout(), None);
}

#[test]
fn subscription_change_during_a_join_triggers_a_rejoin() {
    let now = Instant::now();
    let mut member = cooperative(now);
    assert_eq!(steps(&mut member, now), ["join"]);
    let topics = ["a", "b"].map(Arc::from).to_vec();
    member.subscribe(Subscribed::Topics(topics), now);
    member.handle_response(joined(1, false), now);
    steps(&mut member, now);
    member.handle_response(Ok(GroupResponse::Synced(partitions(&[0]))), now);
    assert_eq!(steps(&mut member, now), ["take [0]", "join"]);
}
