//! Waits for broker registrations to appear in this node's published metadata.

use std::time::Duration;

use actix::Addr;
use arc_swap::ArcSwap;

use milena_metadata::{BrokerImage, Image};
use milena_quorum::metadata::{AwaitPublished, MetadataActor};
use milena_wire::model::BrokerId;

/// How long [`wait_for_brokers`] waits.
const BROKERS_TIMEOUT: Duration = Duration::from_secs(20);

/// Waits until the broker's published registration satisfies the predicate. There is no timeout:
/// listeners that opened earlier would advertise partitions that are not open.
pub(super) async fn wait_for_registration(
    image: &ArcSwap<Image>,
    metadata: &Addr<MetadataActor>,
    broker: BrokerId,
    is_expected: impl Fn(&BrokerImage) -> bool,
) -> Result<(), String> {
    loop {
        let seen = image.load_full();
        let known = seen.brokers.get(&broker);
        if known.is_some_and(|known| is_expected(known)) {
            return Ok(());
        }
        metadata
            .send(AwaitPublished(seen.version.saturating_add(1)))
            .await
            .map_err(|_| "the metadata actor has stopped".to_owned())?;
    }
}

/// Waits until the metadata has at least `version` and lists the brokers as unfenced. One of them may
/// have failed, so a timeout only causes a warning.
pub(super) async fn wait_for_brokers(
    image: &ArcSwap<Image>,
    metadata: &Addr<MetadataActor>,
    version: u64,
    brokers: &[BrokerId],
) {
    let listed = async {
        metadata.send(AwaitPublished(version)).await.ok()?;
        for broker in brokers {
            wait_for_registration(image, metadata, *broker, |known| !known.fenced)
                .await
                .ok()?;
        }
        Some(())
    };
    if tokio::time::timeout(BROKERS_TIMEOUT, listed).await.is_err() {
        log::warn!("the metadata does not list all running brokers after {BROKERS_TIMEOUT:?}");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use actix::prelude::*;

    use super::*;
    use milena_actors::control_plane::MetadataChanged;
    use milena_actors::runtime::panic_watch::PanicWatch;
    use milena_metadata::MetadataRecord;
    use milena_quorum::messages::Committed;
    use milena_wire::model::Uuid;

    /// A listener that takes two minutes to open its partitions.
    struct SlowHost;

    impl Actor for SlowHost {
        type Context = Context<Self>;
    }

    impl Handler<MetadataChanged> for SlowHost {
        type Result = ResponseFuture<()>;

        fn handle(&mut self, changed: MetadataChanged, _: &mut Context<Self>) -> Self::Result {
            Box::pin(async move {
                tokio::time::sleep(Duration::from_secs(120)).await;
                drop(changed.unfinished);
            })
        }
    }

    #[actix::test]
    async fn startup_waits_for_partitions_to_open_without_a_timeout() {
        tokio::time::pause();
        let image: Arc<ArcSwap<Image>> = Arc::default();
        let stages = vec![vec![SlowHost.start().recipient()]];
        let watch = PanicWatch::new("metadata", Arc::new(|_| {}));
        let metadata = MetadataActor::new(Arc::clone(&image), stages, watch).start();
        // An existing topic, followed by the registration.
        let commit = |index, records: Vec<MetadataRecord>| {
            let records = records.into();
            metadata.do_send(Committed { index, records });
        };
        let topic = MetadataRecord::Topic {
            name: "t".to_owned(),
            id: Uuid([1; 16]),
        };
        commit(1, vec![topic]);
        commit(
            2,
            vec![MetadataRecord::RegisterBroker {
                id: BrokerId(1),
                broker_epoch: 7,
                incarnation: Uuid([2; 16]),
                endpoints: Vec::new(),
                rack: None,
                directories: Vec::new(),
            }],
        );
        let begun = tokio::time::Instant::now();
        let is_expected = |known: &BrokerImage| known.broker_epoch == 7;
        wait_for_registration(&image, &metadata, BrokerId(1), is_expected)
            .await
            .unwrap();
        assert_eq!(image.load().version, 2);
        assert_eq!(begun.elapsed().as_secs(), 120);
    }
}
