//! Connector tests against a scripted peer, in paused time.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::task::{JoinHandle, LocalSet};

use super::super::error::NetError;
use super::super::listener::{ListenOptions, Listener};
use super::super::network::{Connecting, SystemNetwork};
use super::super::transport::Transport;
use super::*;
use milena_wire::message;
use milena_wire::protocol::messages::{
    Answer, ApiVersionsResponse, MetadataRequest, MetadataResponse, api_versions_response,
};
use milena_wire::protocol::{RequestHead, api_key, encode_response, parse_request};

/// A network on which every connection is a pipe to the test.
struct Pipes {
    connected: mpsc::UnboundedSender<(Instant, DuplexStream)>,
    /// The number of initial connection attempts to refuse.
    refusals: AtomicUsize,
    pipe_bytes: usize,
    lifetime: Option<Duration>,
}

impl Network for Pipes {
    fn resolve(&self, _: &str, _: u16) -> std::io::Result<Vec<SocketAddr>> {
        unreachable!("the connector does not listen")
    }

    fn listen(&self, _: SocketAddr, _: &ListenOptions) -> Result<Listener, NetError> {
        unreachable!("the connector does not listen")
    }

    fn lifetime(&self, _: &str, _: u16) -> Option<Duration> {
        self.lifetime
    }

    fn connect(&self, _: &str, _: u16) -> Connecting {
        let refused = self
            .refusals
            .try_update(Ordering::SeqCst, Ordering::SeqCst, |left| {
                left.checked_sub(1)
            });
        let (ours, theirs) = tokio::io::duplex(self.pipe_bytes);
        let delivered = self.connected.send((Instant::now(), theirs));
        Box::pin(async move {
            match refused {
                Ok(_) => Err(std::io::ErrorKind::ConnectionRefused.into()),
                Err(_) if delivered.is_err() => std::future::pending().await,
                Err(_) => Ok(Transport::Pipe(ours)),
            }
        })
    }
}

/// A connector and the server ends of its connections.
struct Fixture {
    connector: Connector,
    connections: mpsc::UnboundedReceiver<(Instant, DuplexStream)>,
}

impl Fixture {
    fn new(change: impl FnOnce(&mut ConnectorOptions, &mut Pipes)) -> Fixture {
        let (connected, connections) = mpsc::unbounded_channel();
        let mut network = Pipes {
            connected,
            refusals: AtomicUsize::new(0),
            pipe_bytes: 64 * 1024,
            lifetime: None,
        };
        let mut options = ConnectorOptions::default();
        change(&mut options, &mut network);
        // 20 selects a backoff without jitter.
        let random = Arc::new(|| [20, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        let connector = Connector::start(Arc::new(network), "peer", 9092, options, random);
        Fixture {
            connector,
            connections,
        }
    }

    /// Sends a Metadata request with a timeout of `seconds`.
    fn send_metadata(&self, seconds: u64) -> JoinHandle<Result<MetadataResponse, CallError>> {
        let connector = self.connector.clone();
        let timeout = Duration::from_secs(seconds);
        tokio::task::spawn_local(async move {
            let request = MetadataRequest::default();
            connector.send_within(request, timeout).await
        })
    }

    /// Accepts the next connection and responds to its ApiVersions request.
    async fn accept(&mut self) -> Server {
        let (_, pipe) = self.connections.recv().await.expect("a connection");
        let mut server = Server { pipe };
        server.respond_versions((0, 9)).await;
        server
    }
}

/// The scripted peer.
struct Server {
    pipe: DuplexStream,
}

impl Server {
    async fn request(&mut self) -> RequestHead {
        let size = self.pipe.read_u32().await.expect("a request");
        let mut frame = vec![0; size as usize];
        self.pipe.read_exact(&mut frame).await.expect("the rest");
        parse_request(frame.into()).expect("a request")
    }

    async fn respond(&mut self, to: &RequestHead, response: &impl Answer) {
        self.send(encoded_response(to, response)).await;
    }

    /// Responds to a Metadata request. `number` identifies the response.
    async fn respond_metadata(&mut self, to: &RequestHead, number: i32) {
        let response = message!(MetadataResponse {
            controller_id: number
        });
        self.respond(to, &response).await;
    }

    async fn send(&mut self, bytes: Vec<u8>) {
        self.pipe.write_all(&bytes).await.expect("it is read");
    }

    async fn respond_versions(&mut self, metadata: (i16, i16)) {
        let request = self.request().await;
        assert_eq!(request.api_key, api_key::API_VERSIONS);
        self.respond(&request, &versions(metadata)).await;
    }
}

fn encoded_response(to: &RequestHead, response: &impl Answer) -> Vec<u8> {
    let response = encode_response(to.correlation_id, to.api_version, response);
    let response = response.expect("encodes").read_to_bytes();
    response.expect("no file")
}

fn versions((min_version, max_version): (i16, i16)) -> ApiVersionsResponse {
    message!(ApiVersionsResponse {
        api_keys: vec![message!(api_versions_response::ApiVersion {
            api_key: api_key::METADATA,
            min_version: min_version,
            max_version: max_version,
        })]
    })
}

/// Runs a test in a `LocalSet`, which connectors require.
async fn locally(test: impl Future<Output = ()>) {
    LocalSet::new().run_until(test).await;
}

fn reason(result: Result<MetadataResponse, CallError>) -> String {
    result.expect_err("it failed").to_string()
}

#[tokio::test(start_paused = true)]
async fn requests_use_the_highest_common_version_and_complete_in_order() {
    locally(async {
        let mut fixture = Fixture::new(|options, _| options.requests_in_flight_max = 2);
        let pending = [(); 3].map(|()| fixture.send_metadata(10));
        let mut server = fixture.accept().await;
        let first = server.request().await;
        let second = server.request().await;
        assert_eq!((first.api_key, first.api_version), (api_key::METADATA, 9));
        assert_eq!(first.client_id.as_deref(), Some("milena"));
        let third = tokio::time::timeout(Duration::from_secs(1), server.request()).await;
        assert!(third.is_err(), "two may be in flight");
        server.respond_metadata(&first, 1).await;
        let third = server.request().await;
        server.respond_metadata(&second, 2).await;
        server.respond_metadata(&third, 3).await;
        for (pending, expected) in pending.into_iter().zip(1..) {
            let response = pending.await.expect("no panic").expect("a response");
            assert_eq!(response.controller_id, expected);
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_old_peer_without_a_common_version_causes_unsupported_version() {
    locally(async {
        let mut fixture = Fixture::new(|_, _| {});
        let pending = fixture.send_metadata(10);
        let (_, pipe) = fixture.connections.recv().await.expect("a connection");
        let mut server = Server { pipe };
        // The peer rejects our ApiVersions version with a version 0 response (KIP-511).
        let mut request = server.request().await;
        let newest = request.api_version;
        request.api_version = 0;
        let refusal = message!(ApiVersionsResponse {
            error_code: 35,
            api_keys: vec![message!(api_versions_response::ApiVersion {
                api_key: api_key::API_VERSIONS,
                max_version: 2,
            })]
        });
        server.respond(&request, &refusal).await;
        let request = server.request().await;
        assert_eq!((newest > 2, request.api_version), (true, 2));
        server.respond(&request, &versions((90, 91))).await;
        let error = pending
            .await
            .expect("no panic")
            .expect_err("none in common");
        let api_key = api_key::METADATA;
        assert_eq!(error, CallError::UnsupportedVersion { api_key });
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn sasl_session_expiry_fails_no_request() {
    locally(async {
        let ten = Some(Duration::from_secs(10));
        let mut fixture = Fixture::new(|_, network| network.lifetime = ten);
        let first = fixture.send_metadata(20);
        let mut server = fixture.accept().await;
        let request = server.request().await;
        // The first request is still in flight when the connection stops taking new ones.
        tokio::time::sleep(Duration::from_secs(9)).await;
        let second = fixture.send_metadata(20);
        tokio::task::yield_now().await;
        server.respond_metadata(&request, 1).await;
        let mut next = fixture.accept().await;
        let request = next.request().await;
        next.respond_metadata(&request, 2).await;
        for (pending, expected) in [(first, 1), (second, 2)] {
            let response = pending.await.expect("no panic").expect("a response");
            assert_eq!(response.controller_id, expected);
        }
        let end = server.pipe.read(&mut [0; 1]).await;
        assert_eq!(end.expect("closed"), 0);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_late_response_is_not_delivered_to_another_caller() {
    locally(async {
        let mut fixture = Fixture::new(|_, _| {});
        let impatient = fixture.send_metadata(1);
        let mut server = fixture.accept().await;
        let late = server.request().await;
        let error = impatient.await.expect("no panic").expect_err("too late");
        assert!(matches!(error, CallError::OutcomeUnknown(_)), "{error}");
        let other = fixture.send_metadata(10);
        let request = server.request().await;
        server.respond_metadata(&late, 1).await;
        server.respond_metadata(&request, 2).await;
        let response = other.await.expect("no panic").expect("a response");
        assert_eq!(response.controller_id, 2);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_connection_is_replaced() {
    locally(async {
        let mut fixture = Fixture::new(|_, _| {});
        let begun = Instant::now();
        let pending = fixture.send_metadata(1);
        let mut silent = fixture.accept().await;
        silent.request().await;
        assert!(pending.await.expect("no panic").is_err());
        let error = reason(fixture.send_metadata(60).await.expect("no panic"));
        assert!(error.ends_with("the peer is not responding"), "{error}");
        // The first request's timeout of 1 s plus the stall timeout.
        let passed = begun.elapsed().as_millis();
        assert!((6000..6010).contains(&passed), "{passed} ms");
        let pending = fixture.send_metadata(60);
        let mut server = fixture.accept().await;
        let request = server.request().await;
        server.respond_metadata(&request, 3).await;
        assert!(pending.await.expect("no panic").is_ok());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_protocol_error_closes_the_connection_with_an_unknown_outcome() {
    type Responder = fn(&RequestHead) -> Vec<u8>;
    let cases: [(Responder, &str); 4] = [
        (|_| Vec::new(), "the peer closed the connection"),
        (|_| vec![0xff; 8], "invalid response size of -1 bytes"),
        (
            |_| [0x7f; 4].to_vec(),
            "invalid response size of 2139062143 bytes",
        ),
        (
            |request| {
                let mut other = request.clone();
                other.correlation_id = 77;
                encoded_response(&other, &MetadataResponse::default())
            },
            "the response has correlation id 77, expected 1",
        ),
    ];
    for (response, expected) in cases {
        locally(async {
            let mut fixture = Fixture::new(|_, _| {});
            let pending = fixture.send_metadata(10);
            let mut server = fixture.accept().await;
            let request = server.request().await;
            server.send(response(&request)).await;
            drop(server);
            let error = pending.await.expect("no panic").expect_err("no response");
            assert!(matches!(error, CallError::OutcomeUnknown(_)), "{error}");
            assert!(error.to_string().ends_with(expected), "{error}");
            let pending = fixture.send_metadata(10);
            let mut server = fixture.accept().await;
            let request = server.request().await;
            server.respond_metadata(&request, 4).await;
            assert!(pending.await.expect("no panic").is_ok());
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_response_closes_the_connection() {
    locally(async {
        let mut fixture = Fixture::new(|_, _| {});
        let pending = fixture.send_metadata(60);
        let mut server = fixture.accept().await;
        let request = server.request().await;
        let response = encoded_response(&request, &MetadataResponse::default());
        let begun = Instant::now();
        server.send(response[..9].to_vec()).await;
        let error = reason(pending.await.expect("no panic"));
        assert!(error.ends_with("stalled in mid-response"), "{error}");
        assert_eq!(begun.elapsed().as_secs(), 5);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_partially_written_request_counts_as_not_sent() {
    locally(async {
        let mut fixture = Fixture::new(|_, network| network.pipe_bytes = 100);
        let request = EncodedRequest {
            api_key: api_key::METADATA,
            versions: (0, 9),
            bytes: 1000,
            body: Box::new(|_| Ok(vec![Bytes::from(vec![1; 1000]), Bytes::from(vec![2; 9])])),
        };
        let connector = fixture.connector.clone();
        let sending = tokio::task::spawn_local(async move {
            connector
                .send_encoded(request, Duration::from_secs(10))
                .await
        });
        let mut server = fixture.accept().await;
        server
            .pipe
            .read_exact(&mut [0; 500])
            .await
            .expect("half of it");
        drop(server);
        let error = sending.await.expect("no panic").expect_err("cut off");
        assert!(matches!(error, CallError::NotSent(_)), "{error}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn connect_failures_are_reported_immediately_and_attempts_back_off() {
    locally(async {
        let mut fixture = Fixture::new(|_, network| network.refusals = AtomicUsize::new(4));
        let begun = Instant::now();
        for _ in 0..4 {
            let error = fixture.send_metadata(10).await.expect("no panic");
            let error = error.expect_err("refused");
            assert!(matches!(error, CallError::NotSent(_)), "{error}");
        }
        let pending = fixture.send_metadata(10);
        let mut attempts = Vec::new();
        for _ in 0..4 {
            let (at, _) = fixture.connections.recv().await.expect("an attempt");
            attempts.push((at - begun).as_millis());
        }
        let mut server = fixture.accept().await;
        attempts.push(begun.elapsed().as_millis());
        // The delays are 50, 100, 200 and 400 ms. A tokio timer may fire a millisecond late.
        for (at, due) in attempts.into_iter().zip([0, 50, 150, 350, 750]) {
            assert!((due..due + 5).contains(&at), "{at} ms, not {due}");
        }
        let request = server.request().await;
        server.respond_metadata(&request, 5).await;
        assert!(pending.await.expect("no panic").is_ok());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_api_versions_exchange_is_subject_to_the_connect_timeout() {
    locally(async {
        let mut fixture = Fixture::new(|_, _| {});
        let hasty = fixture.send_metadata(3);
        let pending = fixture.send_metadata(60);
        let begun = Instant::now();
        let (_, _silent) = fixture.connections.recv().await.expect("a connection");
        let error = hasty.await.expect("no panic").expect_err("its own time");
        assert!(matches!(error, CallError::NotSent(_)), "{error}");
        assert_eq!(begun.elapsed().as_secs(), 3);
        let error = reason(pending.await.expect("no panic"));
        assert!(error.ends_with("timed out after 10000 ms"), "{error}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_request_fails_immediately_when_the_queue_is_full() {
    locally(async {
        let mut fixture = Fixture::new(|options, _| options.request_bytes_max = 40 * 1024);
        let pending = [(); 3].map(|()| fixture.send_metadata(10));
        let mut server = fixture.accept().await;
        for number in 0..2 {
            let request = server.request().await;
            server.respond_metadata(&request, number).await;
        }
        let results = pending.map(|pending| async { pending.await.expect("no panic").is_ok() });
        let [first, second, third] = results;
        assert_eq!(
            (first.await, second.await, third.await),
            (true, true, false)
        );
        let _again = fixture.send_metadata(10);
        server.request().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_connection_closes_when_idle_or_when_the_connector_is_dropped() {
    locally(async {
        let mut fixture = Fixture::new(|_, _| {});
        for number in 0..2 {
            let pending = fixture.send_metadata(10);
            let mut server = fixture.accept().await;
            let request = server.request().await;
            server.respond_metadata(&request, number).await;
            assert!(pending.await.expect("no panic").is_ok());
            let begun = Instant::now();
            if number == 1 {
                fixture.connector = Fixture::new(|_, _| {}).connector;
            }
            let end = server.pipe.read(&mut [0; 1]).await.expect("closed");
            let idle = begun.elapsed().as_secs();
            assert_eq!((end, idle), (0, if number == 0 { 540 } else { 0 }));
        }
    })
    .await;
}

#[tokio::test]
async fn large_bodies_round_trip_over_a_real_socket() {
    locally(async {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.expect("a port");
        let port = listener.local_addr().expect("bound").port();
        let options = ConnectorOptions::default();
        let random = Arc::new(|| [0; 16]);
        let network = Arc::new(SystemNetwork);
        let connector = Connector::start(network, "127.0.0.1", port, options, random);
        let serving = tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.expect("a connection");
            let (pipe, theirs) = tokio::io::duplex(1 << 20);
            let mut server = Server { pipe: theirs };
            let relay = async {
                let mut pipe = pipe;
                tokio::io::copy_bidirectional(&mut socket, &mut pipe).await
            };
            let serve = async {
                server.respond_versions((0, 9)).await;
                let request = server.request().await;
                let size = u32::try_from(request.body.len() + 5).expect("small");
                let head = [
                    &size.to_be_bytes()[..],
                    &request.correlation_id.to_be_bytes(),
                    &[0],
                ];
                server
                    .send([&head.concat()[..], &request.body].concat())
                    .await;
                drop(server);
            };
            let _ = tokio::join!(relay, serve);
        });
        let pieces: Vec<Bytes> = (0..50).map(|piece| vec![piece; 100_000].into()).collect();
        let expected = pieces.concat();
        let request = EncodedRequest {
            api_key: api_key::METADATA,
            versions: (0, 20),
            bytes: expected.len(),
            body: Box::new(move |_| Ok(pieces)),
        };
        let response = connector
            .send_encoded(request, Duration::from_secs(30))
            .await;
        let response = response.expect("a response");
        assert_eq!(response.version, 9);
        assert!(response.body == expected);
        drop(connector);
        serving.await.expect("no panic");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_request_without_a_response_completes_once_it_is_written() {
    locally(async {
        let mut fixture = Fixture::new(|_, network| network.pipe_bytes = 300);
        let request = || EncodedRequest {
            api_key: api_key::METADATA,
            versions: (0, 9),
            bytes: 400,
            body: Box::new(|_| Ok(vec![Bytes::from(vec![1; 400])])),
        };
        let timeout = Duration::from_secs(10);
        let first = fixture.connector.send_one_way(request(), timeout);
        let pending = fixture.send_metadata(10);
        let mut server = fixture.accept().await;
        assert_eq!(server.request().await.body.len(), 400);
        assert_eq!(first.await.map(|response| response.body), Ok(Bytes::new()));
        let metadata = server.request().await;
        server.respond_metadata(&metadata, 3).await;
        pending.await.expect("no panic").expect("its own response");
        let cut_off = fixture.connector.send_one_way(request(), timeout);
        drop(server);
        cut_off.await.expect_err("it was not fully written");
    })
    .await;
}
