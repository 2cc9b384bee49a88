use super::*;

const QUIET: Duration = Duration::from_secs(2);
const LATER: Moment = Moment(2_000);
const END: Offset = Offset(10);
const DRAINED: PartitionFacts = PartitionFacts {
    is_copying: true,
    is_in_source: Some(true),
    source_end: Some(END),
    source_stable_end: Some(END),
    local_end: Some(END),
    is_intact: Some(true),
};

/// Returns a survey of these partitions, and of one more that is drained.
fn survey(facts: &[PartitionFacts]) -> Survey {
    let partitions = (0..).zip([DRAINED].iter().chain(facts));
    Survey {
        partitions: partitions
            .map(|(index, facts)| (TopicPartition::new("letters", index), *facts))
            .collect(),
        failure: None,
    }
}

/// Returns a promotion that has requested its final copy.
fn copying() -> Promotion {
    let mut promotion = Promotion::new(QUIET);
    let drained = survey(&[DRAINED]);
    let step = promotion.handle_survey(&drained, Moment(0));
    assert_eq!(step, Err(Waiting::Quiet));
    let step = promotion.handle_survey(&drained, LATER);
    assert!(matches!(step, Ok(Step::Copy(_))), "{step:?}");
    promotion
}

fn copied() -> Promotion {
    let mut promotion = copying();
    promotion.handle_final_copy(&FinalCopy::default()).unwrap();
    promotion
}

fn every_combination() -> Vec<PartitionFacts> {
    let offsets = [None, Some(END + -1), Some(END), Some(END + 1)];
    let answers = [None, Some(false), Some(true)];
    let mut all = Vec::new();
    for number in 0..2 * 3 * 3 * 4 * 4 * 4 {
        all.push(PartitionFacts {
            is_copying: number % 2 == 0,
            is_in_source: answers[number / 2 % 3],
            is_intact: answers[number / 6 % 3],
            source_end: offsets[number / 18 % 4],
            source_stable_end: offsets[number / 72 % 4],
            local_end: offsets[number / 288],
        });
    }
    all
}

#[test]
fn only_a_partition_that_is_known_to_be_complete_and_intact_is_sealed() {
    let mut sealed = 0;
    for facts in every_combination() {
        let is_safe = facts.is_copying
            && facts.is_in_source == Some(true)
            && facts.is_intact == Some(true)
            && facts.source_end == Some(END)
            && facts.source_stable_end >= Some(END)
            && facts.local_end >= Some(END);
        let mut promotion = copied();
        let step = promotion.handle_survey(&survey(&[facts]), LATER);
        match step {
            Ok(Step::Seal(ends)) if is_safe && ends.values().eq(&[END; 2]) => sealed += 1,
            Err(_) if !is_safe => {}
            _ => panic!("{facts:?} leads to {step:?}"),
        }
        // Whatever has happened since, the final copy is made again.
        let step = promotion.handle_survey(&survey(&[DRAINED]), LATER);
        assert!(!matches!(step, Ok(Step::Seal(_))), "{facts:?}");
    }
    assert_eq!(sealed, 4);
}

#[test]
fn a_leader_that_reports_nothing_does_not_count_as_intact() {
    let silent = PartitionFacts {
        is_intact: None,
        ..DRAINED
    };
    assert_eq!(
        copied().handle_survey(&survey(&[silent]), LATER),
        Err(Waiting::Integrity("letters-1".to_owned()))
    );
}

#[test]
fn a_new_record_or_partition_restarts_the_quiet_time() {
    let advanced = PartitionFacts {
        source_end: Some(END + 1),
        source_stable_end: Some(END + 1),
        local_end: Some(END + 1),
        ..DRAINED
    };
    for (changed, reason) in [
        (survey(&[advanced]), Waiting::Producers("letters-1".into())),
        (survey(&[DRAINED; 2]), Waiting::Quiet),
    ] {
        let mut promotion = copied();
        assert_eq!(promotion.handle_survey(&changed, LATER), Err(reason));
        let step = promotion.handle_survey(&changed, LATER + QUIET / 2);
        assert_eq!(step, Err(Waiting::Quiet));
        let step = promotion.handle_survey(&changed, LATER + QUIET);
        assert!(matches!(step, Ok(Step::Copy(_))), "{step:?}");
    }
}

#[test]
fn only_a_complete_final_copy_leads_to_the_seal() {
    for number in 0..32 {
        let [has_failed, differs, has_members, lags, is_rejected] =
            [0, 1, 2, 3, 4].map(|bit| number >> bit & 1 == 1);
        let copy = FinalCopy {
            failed_topics: Vec::from_iter(has_failed.then(|| "letters".to_owned())),
            groups: vec![GroupFacts {
                id: "readers".to_owned(),
                difference: differs.then(String::new),
                has_members_in_source: has_members,
                lag: 1 + i64::from(lags),
            }],
            rejection: is_rejected.then(String::new),
        };
        let is_complete = !(has_failed || differs || has_members && lags || is_rejected);
        let mut promotion = copying();
        assert_eq!(promotion.handle_final_copy(&copy).is_ok(), is_complete);
        let step = promotion.handle_survey(&survey(&[DRAINED]), LATER);
        assert_eq!(matches!(step, Ok(Step::Seal(_))), is_complete, "{copy:?}");
    }
}

#[test]
fn a_final_copy_that_has_not_ended_is_requested_again() {
    let step = copying().handle_survey(&survey(&[DRAINED]), LATER);
    assert!(matches!(step, Ok(Step::Copy(_))), "{step:?}");
}
