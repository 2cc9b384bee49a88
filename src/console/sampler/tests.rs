use std::rc::Rc;

use bytes::Bytes;
use hyper::Request;
use tokio::task::{LocalSet, spawn_local};

use super::*;
use crate::Console;
use crate::history::Excerpt;
use crate::host::*;
use milena_client::{Client, ClientError};
use milena_security::acl::{AclOperation, ResourceType};
use milena_wire::model::health::ClusterHealth;
use milena_wire::model::{BrokerId, Timestamp};

/// An empty cluster that counts the requests for reports.
struct Cluster {
    brokers: i32,
    requests: Cell<i32>,
}

impl Host for Cluster {
    fn reports(&self) -> LocalFuture<'_, Vec<(BrokerId, Option<NodeReport>)>> {
        self.requests.set(self.requests.get() + self.brokers);
        Box::pin(async {
            sleep(Duration::from_millis(10)).await;
            (0..self.brokers)
                .map(|id| (BrokerId(id), Some(NodeReport::default())))
                .collect()
        })
    }

    fn now(&self) -> Timestamp {
        Timestamp(0)
    }

    fn random(&self) -> [u8; 16] {
        [0; 16]
    }

    fn authenticate<'a>(&'a self, _: &'a str, _: &'a str) -> LocalFuture<'a, Option<Login>> {
        Box::pin(async { None })
    }

    fn identity_provider(&self) -> Option<&dyn IdentityProvider> {
        None
    }

    fn is_current(&self, _: &Login) -> bool {
        false
    }

    fn client(&self, _: &Caller) -> Result<Client, ClientError> {
        Err(ClientError::Unreachable(String::new()))
    }

    fn permits(&self, _: &Caller, _: AclOperation, _: ResourceType, _: &str) -> bool {
        true
    }

    fn addresses(&self, _: BrokerId) -> Vec<String> {
        Vec::new()
    }

    fn topics(&self) -> Vec<TopicSummary> {
        Vec::new()
    }

    fn is_compacted(&self, _: &str) -> bool {
        false
    }

    fn history<'a>(
        &'a self,
        _: Subject,
        _: &'a [BrokerId],
    ) -> LocalFuture<'a, Vec<(BrokerId, Option<Excerpt>)>> {
        Box::pin(async { Vec::new() })
    }

    fn group_lag<'a>(&'a self, _: &'a str) -> LocalFuture<'a, Option<GroupLag>> {
        Box::pin(async { None })
    }

    fn health(&self) -> LocalFuture<'_, Option<ClusterHealth>> {
        Box::pin(async { None })
    }

    fn staleness(&self) -> LocalFuture<'_, Option<String>> {
        Box::pin(async { None })
    }
}

#[tokio::test(start_paused = true)]
async fn a_console_queries_the_brokers_only_while_it_is_in_use() {
    const HOUR: Duration = Duration::from_secs(3_601);
    for brokers in [3, 200] {
        let cluster = Rc::new(Cluster {
            brokers,
            requests: Cell::new(0),
        });
        let console = Console::new(cluster.clone(), Settings::default());
        let open = || {
            let request = Request::get("/topics").header("host", "localhost");
            console.handle(request.body(Bytes::new()).unwrap(), [127, 0, 0, 1].into())
        };
        let visit = async {
            spawn_local(console.clone().run());
            sleep(HOUR).await;
            assert_eq!(cluster.requests.take(), 0);
            tokio::join!(open(), open(), open());
            assert_eq!(cluster.requests.take(), brokers);
            sleep(HOUR).await;
            assert_eq!(cluster.requests.take(), 12 * brokers);
        };
        LocalSet::new().run_until(visit).await;
    }
}
