//! Tests of `log.dir.failure.timeout.ms`, with paused time and a mock controller.

use std::cell::Cell;
use std::rc::Rc;

use super::*;
use crate::control_plane::ControllerUnavailable;
use crate::partition::host::tests::fixture::{Fixture, NODE, topic_id};
use milena_storage::disk::MemoryDisk;
use milena_wire::model::Uuid;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Responds to directory state reports if `responds` is set, and never to replica placements.
struct Controller {
    responds: bool,
}

impl Actor for Controller {
    type Context = Context<Self>;
}

impl Handler<ControllerRequest> for Controller {
    type Result = ResponseFuture<Result<Reply, ControllerUnavailable>>;

    fn handle(
        &mut self,
        ControllerRequest(request): ControllerRequest,
        _: &mut Context<Self>,
    ) -> Self::Result {
        match request {
            Request::ChangeDirectories { .. } if self.responds => {
                Box::pin(std::future::ready(Ok(Reply::ChangeDirectories(Ok(())))))
            }
            _ => Box::pin(std::future::pending()),
        }
    }
}

/// Returns a registered reporter, and a count of the broker shutdowns that it requested.
async fn reporter(responds: bool) -> (Addr<LogDirReporter>, Rc<Cell<usize>>) {
    let fixture = Fixture::start(Arc::new(MemoryDisk::new()), &[]).await;
    let ended = Rc::new(Cell::new(0));
    let counted = Rc::clone(&ended);
    let failures = Failures {
        metadata: PathBuf::from("/metadata"),
        timeout: TIMEOUT,
        end: Box::new(move |_| counted.set(counted.get() + 1)),
    };
    let watch = PanicWatch::new("reporter", Arc::new(|_| {}));
    let cordoned: CordonedSource = Arc::new(|_| Vec::new());
    let reporter = LogDirReporter::new(NODE, Arc::clone(&fixture.dirs), cordoned, failures, watch);
    let reporter = reporter.start();
    let controller = Controller { responds }.start();
    reporter.do_send(SetController(controller.recipient()));
    reporter.send(Registered(1)).await.unwrap();
    (reporter, ended)
}

const FAILED: DirectoryFailed = DirectoryFailed(Uuid([5; 16]));

#[actix::test]
async fn a_reported_failure_does_not_stop_the_broker_while_other_reports_are_pending() {
    tokio::time::pause();
    let (reporter, ended) = reporter(true).await;
    reporter.send(FAILED).await.unwrap();
    tokio::time::sleep(TIMEOUT / 2).await;
    // The controller never responds to this request.
    let assign = Assign {
        key: (topic_id(1), 0),
        directory: Uuid([6; 16]),
    };
    reporter.do_send(assign);
    tokio::time::sleep(TIMEOUT).await;
    assert_eq!(ended.get(), 0);
}

#[actix::test]
async fn an_unreported_failure_stops_the_broker_after_the_timeout() {
    tokio::time::pause();
    let (reporter, ended) = reporter(false).await;
    reporter.send(FAILED).await.unwrap();
    tokio::time::sleep(TIMEOUT - Duration::from_secs(1)).await;
    assert_eq!(ended.get(), 0);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(ended.get(), 1);
}
