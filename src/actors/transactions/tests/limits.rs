//! Compaction and early expiration of ids under `milena.transactional.ids.max`.

use super::*;
use milena_coordination::transaction::messages::{InitProducerId, NO_TIMEOUT};

fn failed(error: TransactionError) -> Option<Reply> {
    Some(Reply::Failed(error))
}

async fn start() -> TransactionFixture {
    tokio::time::pause();
    let fixture = TransactionFixture::start(memory(), &[]).await;
    fixture.quota.set_max(40);
    fixture
}

async fn init(
    fixture: &TransactionFixture,
    id: &str,
    timeout_ms: i32,
    producer: Option<Producer>,
) -> Option<Reply> {
    let request = Request::InitProducerId(InitProducerId {
        timeout_ms,
        keeps_open: false,
        producer,
    });
    fixture.call_with(id, request, Some(ProducerId(9999))).await
}

/// Commits one transaction for each of `count` new ids, one a minute.
async fn churn(fixture: &TransactionFixture, count: usize) -> Vec<Producer> {
    let mut producers = Vec::new();
    for number in 0..count {
        let id = format!("job-0-{number}");
        let producer = fixture.begin(&id).await;
        assert_eq!(fixture.add(&id, producer).await, added());
        fixture.end(&id, producer, true).await;
        producers.push(producer);
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
    producers
}

#[actix::test]
async fn only_the_oldest_finished_ids_of_the_largest_holder_expire_early() {
    let mut fixture = start().await;
    let quiet = fixture.begin("billing").await;
    init(&fixture, "job-1-open", NO_TIMEOUT, None).await;
    let open = (ProducerId(9999), ProducerEpoch(0));
    assert_eq!(fixture.add("job-1-open", open).await, added());
    let prepared = fixture.begin("job-1-prepared").await;
    fixture
        .call("job-1-prepared", add_to(prepared, "without-leader"))
        .await;
    fixture.end("job-1-prepared", prepared, true).await;
    init(&fixture, "job-1-patient", 86_400_000, None).await;

    let producers = churn(&fixture, 120).await;
    // The job is down for far longer than the minimum, and the coordinator moves.
    tokio::time::sleep(10 * EXPIRATION_MIN).await;
    fixture.change(&[new_leader_epoch()]).await;

    let mut kept = Vec::new();
    for (number, producer) in producers.into_iter().enumerate() {
        let repeated = fixture
            .end(&format!("job-0-{number}"), producer, true)
            .await;
        kept.push(matches!(repeated, Some(Reply::End(..))));
    }
    assert!(kept.is_sorted() && !kept[40] && kept[70], "{kept:?}");
    assert_eq!(fixture.state("job-1-open").await, TransactionState::Ongoing);
    assert_eq!(
        fixture.state("job-1-prepared").await,
        TransactionState::PrepareCommit
    );
    assert_eq!(
        fixture.state("job-1-patient").await,
        TransactionState::Empty
    );
    assert_eq!(fixture.add("billing", quiet).await, added());
    assert_eq!(fixture.quota.level().refusals, 0);
}

#[actix::test]
async fn a_fenced_producer_stays_fenced_after_its_id_has_expired_early() {
    let mut fixture = start().await;
    let zombie = fixture.begin("job-1").await;
    fixture.begin("job-1").await;
    churn(&fixture, 100).await;
    for _ in 0..2 {
        let unknown = failed(TransactionError::InvalidProducerIdMapping);
        assert_eq!(fixture.add("job-1", zombie).await, unknown);
        let fenced = failed(TransactionError::ProducerFenced);
        assert_eq!(init(&fixture, "job-1", 1000, Some(zombie)).await, fenced);
        fixture.change(&[new_leader_epoch()]).await;
    }
    assert_ne!(fixture.begin("job-1").await.0, zombie.0);
    // As in Kafka, the producer of another application recovers from a regular expiration.
    let recovered = init(&fixture, "billing", 1000, Some(zombie)).await;
    assert!(matches!(recovered, Some(Reply::InitProducerId(..))));
}

#[actix::test]
async fn recent_ids_are_kept_and_only_their_application_is_refused() {
    let fixture = start().await;
    let too_many = failed(TransactionError::TooManyIds);
    let mut count = 0;
    while init(&fixture, &format!("job-{count}"), 1000, None).await != too_many {
        count += 1;
        assert!(count < 110);
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    assert!(count > 80, "{count} compact ids took the place of 40");
    assert_eq!(fixture.state("job-0").await, TransactionState::Empty);
    fixture.begin("billing").await;
    // Without pressure, compact ids have the regular retention.
    fixture.quota.set_max(1000);
    tokio::time::sleep(EXPIRY_INTERVAL * 2).await;
    assert_eq!(fixture.state("job-0").await, TransactionState::Empty);
    tokio::time::sleep(EXPIRATION).await;
    assert_eq!(fixture.quota.held(), 0);
}

#[actix::test]
async fn an_excess_of_old_ids_only_delays_new_ones() {
    let fixture = start().await;
    churn(&fixture, 60).await;
    fixture.quota.set_max(20);
    let retry = failed(TransactionError::ConcurrentTransactions);
    assert_eq!(init(&fixture, "job-1", 1000, None).await, retry);
    tokio::time::sleep(TIME_OUT_INTERVAL).await;
    fixture.begin("job-1").await;
    assert_eq!(
        fixture.state("job-0-30").await,
        TransactionState::CompleteCommit
    );
}
