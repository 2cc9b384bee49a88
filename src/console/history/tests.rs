use super::*;

/// Records one sample per lag from the time `start` on, while each topic receives 10 bytes a second.
fn record(start: u64, topics: usize, lags: &[Option<i64>]) -> (History, Moment) {
    let mut history = History::default();
    let mut now = Moment(start);
    for (step, lag) in (0..).zip(lags) {
        now = Moment(start + step * STEP_MS);
        let topics = (0..topics).map(|it| (format!("t{it}").into(), [9_000 + 50 * step, 0, 0]));
        history.record(
            now,
            Sample {
                topics: topics.collect(),
                groups: vec![("g".into(), *lag)],
                lag: *lag,
            },
        );
    }
    (history, now)
}

fn collect(brokers: &[(History, Moment)], subject: &Subject) -> ClusterHistory {
    let excerpts = (1..).zip(brokers).map(|(id, (history, now))| {
        let json = serde_json::to_vec(&history.excerpt(subject, *now)).unwrap();
        (BrokerId(id), serde_json::from_slice(&json).unwrap())
    });
    ClusterHistory {
        now: Timestamp(0),
        excerpts: excerpts.collect(),
    }
}

fn seconds_and_values<const N: usize>(series: Series<N>) -> Vec<(i64, f32)> {
    series
        .0
        .iter()
        .map(|(at, values)| (at.0 / 1000, values[0]))
        .collect()
}

#[test]
fn brokers_with_different_clocks_add_up_and_an_unknown_lag_has_no_point() {
    let brokers = [
        record(0, 1, &[Some(1), Some(2), None, None]),
        record(777_777, 2, &[None, Some(2), Some(3), Some(4)]),
    ];
    let cluster = collect(&brokers, &Subject::Cluster);
    assert_eq!(
        seconds_and_values(cluster.throughput([7.0, 0.0])),
        [(-15, 0.0), (-10, 30.0), (-5, 30.0), (0, 7.0)]
    );
    assert_eq!(seconds_and_values(cluster.total_lag(None)), [(-10, 4.0)]);
    let group = collect(&brokers, &Subject::Group("g".to_owned()));
    assert_eq!(
        seconds_and_values(group.group_lag(Some(4))),
        [(-15, 1.0), (-10, 2.0), (-5, 3.0), (0, 4.0)]
    );
    assert_eq!(brokers[1].0.rates("t1"), Some([10.0, 0.0, 0.0]));
}

#[test]
fn history_is_bounded_and_a_restarted_or_silent_broker_is_named() {
    let brokers = [
        record(0, 1, &[Some(1); 1_000]),
        record(0, SERIES_MAX + 10, &[None; 3]),
    ];
    assert_eq!(brokers[0].0.throughput.0.len(), 721);
    assert_eq!(brokers[1].0.topics.len(), SERIES_MAX);
    let mut topic = collect(&brokers, &Subject::Topic("t0".to_owned()));
    let points = seconds_and_values(topic.throughput([0.0; 2]));
    assert_eq!((points.len(), points[0]), (170, (-3_570, 10.0)));
    topic.excerpts.push((BrokerId(3), None));
    assert_eq!(topic.incomplete(), [BrokerId(2), BrokerId(3)]);
}
