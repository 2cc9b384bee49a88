//! Tests the verdict for every combination of state and observations.

use super::*;

const EPOCH: LeaderEpoch = LeaderEpoch(5);
const GAPS: [Range<Offset>; 2] = [Offset(10)..Offset(20), Offset(30)..Offset(40)];
const FOLLOWERS: [BrokerId; 2] = [BrokerId(2), BrokerId(3)];

#[derive(Debug, Clone, Copy, PartialEq)]
enum State {
    Checked,
    Unchecked,
    Lost,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Follower {
    InSyncOrGivenUp,
    Silent,
    FetchedInEarlierEpoch,
    EndsAt(i64),
}

#[derive(Debug, Clone, Copy)]
struct Case {
    state: State,
    evidence: [Evidence; 2],
    leads: bool,
    has_others_in_sync: bool,
    followers: [Follower; 2],
}

fn pairs<T: Copy>(values: &[T]) -> Vec<[T; 2]> {
    let with = |first: &T| Vec::from_iter(values.iter().map(|second| [*first, *second]));
    values.iter().flat_map(with).collect()
}

fn cases() -> Vec<Case> {
    use Follower::*;
    let all_evidence = pairs(&[
        Evidence::None,
        Evidence::Absent,
        Evidence::Unknown,
        Evidence::Records,
    ]);
    let all_followers = pairs(&[
        InSyncOrGivenUp,
        Silent,
        FetchedInEarlierEpoch,
        EndsAt(10),
        EndsAt(15),
        EndsAt(35),
    ]);
    let mut cases = Vec::new();
    for state in [State::Checked, State::Unchecked, State::Lost] {
        for evidence in &all_evidence {
            for [leads, has_others_in_sync] in pairs(&[false, true]) {
                cases.extend(all_followers.iter().map(|followers| Case {
                    state,
                    evidence: *evidence,
                    leads,
                    has_others_in_sync,
                    followers: *followers,
                }));
            }
        }
    }
    cases
}

impl Case {
    fn run(self) -> (Verdict, MissingSegments) {
        let mut machine = match self.state {
            State::Checked => MissingSegments::default(),
            _ => MissingSegments::unchecked(Offset(0)..Offset(0)),
        };
        if self.state == State::Lost {
            machine.handle_comparison(&Comparison {
                gaps: vec![(GAPS[0].clone(), Evidence::Records)],
                ..Comparison::default()
            });
        }
        let mut out_of_sync = Vec::new();
        for (id, follower) in FOLLOWERS.into_iter().zip(self.followers) {
            match follower {
                Follower::InSyncOrGivenUp => continue,
                Follower::Silent => false,
                Follower::FetchedInEarlierEpoch => {
                    machine.handle_blocked(id, LeaderEpoch(4), Offset(10))
                }
                Follower::EndsAt(end) => machine.handle_blocked(id, EPOCH, Offset(end)),
            };
            out_of_sync.push(id);
        }
        let verdict = machine.handle_comparison(&Comparison {
            gaps: GAPS.into_iter().zip(self.evidence).collect(),
            leads_in: self.leads.then_some(EPOCH),
            has_others_in_sync: self.has_others_in_sync,
            out_of_sync,
        });
        (verdict, machine)
    }

    /// Whether a replica outside the ISR may have a part of the first gap without evidence.
    fn follower_may_have_records(self) -> bool {
        let at = self.evidence.iter().position(|at| *at == Evidence::None);
        self.followers.iter().any(|follower| match follower {
            Follower::InSyncOrGivenUp => false,
            Follower::Silent | Follower::FetchedInEarlierEpoch => true,
            Follower::EndsAt(end) => at.is_some_and(|at| Offset(*end) > GAPS[at].start),
        })
    }
}

#[test]
fn a_log_is_lost_exactly_if_another_replica_has_records() {
    for case in cases() {
        let (verdict, machine) = case.run();
        let has_records = case.evidence.contains(&Evidence::Records);
        assert_eq!(verdict == Verdict::Lost, has_records, "{case:?}");
        let is_accepted = matches!(verdict, Verdict::Complete | Verdict::GivenUp(_));
        let stays_lost = case.state == State::Lost && !is_accepted;
        let status = machine.status();
        assert_eq!(status.is_lost(), has_records || stays_lost, "{case:?}");
        let stays_pending = case.state != State::Checked && !is_accepted;
        assert_eq!(
            status.is_pending(),
            has_records || stays_pending,
            "{case:?}"
        );
    }
}

#[test]
fn an_unchecked_gap_is_accepted_exactly_if_no_replica_can_have_its_records() {
    for case in cases()
        .into_iter()
        .filter(|case| case.state != State::Checked)
    {
        let (verdict, _) = case.run();
        let is_absent = case.evidence == [Evidence::Absent; 2];
        assert_eq!(verdict == Verdict::Complete, is_absent, "{case:?}");
        let may_give_up = !is_absent
            && case.evidence.iter().all(|at| *at <= Evidence::Absent)
            && case.leads
            && !(case.state == State::Lost && case.has_others_in_sync)
            && !case.follower_may_have_records();
        let is_given_up = matches!(verdict, Verdict::GivenUp(_));
        assert_eq!(is_given_up, may_give_up, "{case:?}");
    }
}

#[test]
fn only_the_furthest_follower_passes_the_gaps_and_only_after_all_have_fetched() {
    let mut passed = 0;
    for case in cases() {
        let (verdict, machine) = case.run();
        for (at, id) in FOLLOWERS.into_iter().enumerate() {
            if !machine.may_pass(id) {
                continue;
            }
            passed += 1;
            assert_eq!(verdict, Verdict::Awaits(id), "{case:?}");
            let is_furthest = match (case.followers[at], case.followers[1 - at]) {
                (Follower::EndsAt(own), Follower::EndsAt(other)) => own >= other,
                (Follower::EndsAt(_), Follower::InSyncOrGivenUp) => true,
                _ => false,
            };
            assert!(is_furthest && case.leads, "{case:?}");
        }
    }
    assert!(passed > 0);
}

#[test]
fn only_a_deletion_or_a_comparison_confirms_a_higher_start() {
    let mut machine = MissingSegments::unchecked(Offset(10)..Offset(50));
    let start =
        |machine: &MissingSegments, start| machine.status().confirmed_start(Offset(start)).0;
    assert_eq!(start(&machine, 50), 10);
    machine.handle_deletion(Offset(20));
    assert_eq!([start(&machine, 50), start(&machine, 60)], [20, 60]);
    machine.handle_comparison(&Comparison::default());
    assert_eq!(start(&machine, 50), 50);
}

#[test]
fn a_gap_that_a_read_has_reached_is_withheld_until_the_comparison() {
    let mut machine = MissingSegments::unchecked(Offset(0)..Offset(0));
    machine.handle_gap_reached(Offset(15)..Offset(20));
    machine.handle_gap_reached(Offset(12)..Offset(20));
    let withheld = |machine: &MissingSegments| {
        Vec::from_iter((0..30).filter(|offset| machine.contains(Offset(*offset))))
    };
    assert_eq!(withheld(&machine), Vec::from_iter(12..20));
    machine.handle_comparison(&Comparison::default());
    // A read that began before the comparison can report its gap afterwards.
    machine.handle_gap_reached(Offset(15)..Offset(20));
    assert_eq!(withheld(&machine), []);
}
