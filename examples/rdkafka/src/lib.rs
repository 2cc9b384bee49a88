//! A program that uses the `rdkafka` crate, with tests that need no Kafka installation. Each test
//! starts its own embedded broker, which takes less than a millisecond.
//!
//! `cargo test --manifest-path examples/rdkafka/Cargo.toml`

use std::time::Duration;

use rdkafka::consumer::{Consumer, StreamConsumer};
use rdkafka::error::KafkaResult;
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Message};

/// The program under test: writes a reply to `answers` for every record in `letters`.
pub async fn answer_letters(bootstrap_servers: String) -> KafkaResult<()> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap_servers);
    let producer: FutureProducer = config.create()?;
    config.set("group.id", "writers");
    config.set("auto.offset.reset", "earliest");
    let letters: StreamConsumer = config.create()?;
    letters.subscribe(&["letters"])?;
    loop {
        let letter = letters.recv().await?;
        let text = letter.payload().map(String::from_utf8_lossy);
        let answer = format!("re: {}", text.unwrap_or_default());
        let record = FutureRecord::to("answers").payload(&answer);
        let record = record.key(letter.key().unwrap_or_default());
        producer
            .send(record, Duration::from_secs(5))
            .await
            .map_err(|(error, _)| error)?;
    }
}

#[cfg(test)]
mod tests {
    use milena::broker::ProducerRecord;
    use milena::model::Offset;
    use milena::testing::TestBroker;
    use rdkafka::consumer::BaseConsumer;
    use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

    use super::*;

    #[tokio::test]
    async fn every_letter_is_answered() {
        let broker = TestBroker::start();
        broker.topic("letters", 3);
        broker.topic("answers", 1);
        let program = tokio::spawn(answer_letters(broker.bootstrap_servers().to_owned()));

        let letter = ProducerRecord::new("dear F.").key("vienna");
        broker
            .partition("letters", 2)
            .send(letter)
            .await
            .expect("send the letter");

        let mut answers = broker.partition("answers", 0).stream(Offset::ZERO);
        let answer = answers
            .next()
            .await
            .expect("the broker is running")
            .expect("read the reply");
        assert_eq!(answer.key, Some("vienna".into()));
        assert_eq!(answer.value, Some("re: dear F.".into()));

        // A closing consumer sends LeaveGroup, so stop it before the broker.
        program.abort();
        let end = program.await.expect_err("the program runs until aborted");
        assert!(end.is_cancelled(), "{end}");
    }

    #[test]
    fn the_test_broker_works_without_an_async_runtime() {
        let broker = TestBroker::start();
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", broker.bootstrap_servers());
        let producer: BaseProducer = config.create().expect("create the producer");
        // The topic is created automatically.
        let record = BaseRecord::to("letters")
            .key("prague")
            .payload("dear Milena");
        producer.send(record).expect("enqueue the record");
        producer.flush(Duration::from_secs(5)).expect("flush");

        config.set("group.id", "readers");
        config.set("auto.offset.reset", "earliest");
        let consumer: BaseConsumer = config.create().expect("create the consumer");
        consumer.subscribe(&["letters"]).expect("subscribe");
        let letter = consumer
            .iter()
            .next()
            .expect("the iterator is endless")
            .expect("read the record");
        assert_eq!(letter.payload(), Some(&b"dear Milena"[..]));
    }
}
