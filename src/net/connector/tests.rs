//! A connector against a peer that the test plays, in stopped time.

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

/// Every connection is a pipe to the test.
struct Pipes {
    connected: mpsc::UnboundedSender<(Instant, DuplexStream)>,
    /// How many attempts are refused first.
    refusals: AtomicUsize,
    pipe_bytes: usize,
    lifetime: Option<Duration>,
}

impl Network for Pipes {
    fn resolve(&self, _: &str, _: u16) -> std::io::Result<SocketAddr> {
        unreachable!("nobody listens")
    }

    fn listen(&self, _: SocketAddr, _: &ListenOptions) -> Result<Listener, NetError> {
        unreachable!("nobody listens")
    }

    fn lifetime(&self, _: &str, _: u16) -> Option<Duration> {
        self.lifetime
    }

    fn connect(&self, _: &str, _: u16) -> Connecting {
        let refused = self
            .refusals
            .fetch_update(Ordering::SeqCst, Ordering::SeqCst, |left| {
                left.checked_sub(1)
            });
        let (ours, theirs) = tokio::io::duplex(self.pipe_bytes);
        let told = self.connected.send((Instant::now(), theirs));
        Box::pin(async move {
            match refused {
                Ok(_) => Err(std::io::ErrorKind::ConnectionRefused.into()),
                Err(_) if told.is_err() => std::future::pending().await,
                Err(_) => Ok(Transport::Pipe(ours)),
            }
        })
    }
}

/// A connector, and where its connections arrive.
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
        // 20 draws pauses that are neither longer nor shorter.
        let random = Arc::new(|| [20, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        let connector = Connector::start(Arc::new(network), "peer", 9092, options, random);
        Fixture {
            connector,
            connections,
        }
    }

    /// Asks for the metadata, with so much time.
    fn ask(&self, seconds: u64) -> JoinHandle<Result<MetadataResponse, CallError>> {
        let connector = self.connector.clone();
        let timeout = Duration::from_secs(seconds);
        tokio::task::spawn_local(async move {
            let request = MetadataRequest::default();
            connector.send_within(request, timeout).await
        })
    }

    /// The next connection, after its ApiVersions.
    async fn accept(&mut self) -> Server {
        let (_, pipe) = self.connections.recv().await.expect("a connection");
        let mut server = Server { pipe };
        server.tell_versions((0, 9)).await;
        server
    }
}

/// The other end.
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

    async fn answer(&mut self, to: &RequestHead, answer: &impl Answer) {
        self.send(encoded_answer(to, answer)).await;
    }

    /// Answers a request for metadata, with a number by which it is known.
    async fn tell(&mut self, to: &RequestHead, number: i32) {
        let answer = message!(MetadataResponse {
            controller_id: number
        });
        self.answer(to, &answer).await;
    }

    async fn send(&mut self, bytes: Vec<u8>) {
        self.pipe.write_all(&bytes).await.expect("it is read");
    }

    async fn tell_versions(&mut self, metadata: (i16, i16)) {
        let request = self.request().await;
        assert_eq!(request.api_key, api_key::API_VERSIONS);
        self.answer(&request, &versions(metadata)).await;
    }
}

fn encoded_answer(to: &RequestHead, answer: &impl Answer) -> Vec<u8> {
    let answer = encode_response(to.correlation_id, to.api_version, answer);
    let answer = answer.expect("encodes").read_to_bytes();
    answer.expect("no file")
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

/// Runs a test where actors and connectors live.
async fn locally(test: impl Future<Output = ()>) {
    LocalSet::new().run_until(test).await;
}

fn reason(result: Result<MetadataResponse, CallError>) -> String {
    result.expect_err("it failed").to_string()
}

#[tokio::test(start_paused = true)]
async fn requests_are_sent_in_the_highest_version_of_both_and_answered_in_order() {
    locally(async {
        let mut fixture = Fixture::new(|options, _| options.requests_in_flight_max = 2);
        let asked = [(); 3].map(|()| fixture.ask(10));
        let mut server = fixture.accept().await;
        let (first, second) = (server.request().await, server.request().await);
        assert_eq!((first.api_key, first.api_version), (api_key::METADATA, 9));
        assert_eq!(first.client_id.as_deref(), Some("milena"));
        let third = tokio::time::timeout(Duration::from_secs(1), server.request()).await;
        assert!(third.is_err(), "two may be in flight");
        server.tell(&first, 1).await;
        let third = server.request().await;
        server.tell(&second, 2).await;
        server.tell(&third, 3).await;
        for (asked, expected) in asked.into_iter().zip(1..) {
            let answer = asked.await.expect("no panic").expect("an answer");
            assert_eq!(answer.controller_id, expected);
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_is_too_old_or_knows_no_such_request_is_told_as_such() {
    locally(async {
        let mut fixture = Fixture::new(|_, _| {});
        let asked = fixture.ask(10);
        let (_, pipe) = fixture.connections.recv().await.expect("a connection");
        let mut server = Server { pipe };
        // It does not know our ApiVersions, and says so in the oldest format (KIP-511).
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
        server.answer(&request, &refusal).await;
        let request = server.request().await;
        assert_eq!((newest > 2, request.api_version), (true, 2));
        server.answer(&request, &versions((90, 91))).await;
        let error = asked.await.expect("no panic").expect_err("none in common");
        let api_key = api_key::METADATA;
        assert_eq!(error, CallError::UnsupportedVersion { api_key });
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_login_that_ends_costs_no_request() {
    locally(async {
        let ten = Some(Duration::from_secs(10));
        let mut fixture = Fixture::new(|_, network| network.lifetime = ten);
        let first = fixture.ask(20);
        let mut server = fixture.accept().await;
        let request = server.request().await;
        // Still in flight when the connection takes no more.
        tokio::time::sleep(Duration::from_secs(9)).await;
        let second = fixture.ask(20);
        tokio::task::yield_now().await;
        server.tell(&request, 1).await;
        let mut next = fixture.accept().await;
        let request = next.request().await;
        next.tell(&request, 2).await;
        for (asked, expected) in [(first, 1), (second, 2)] {
            let answer = asked.await.expect("no panic").expect("an answer");
            assert_eq!(answer.controller_id, expected);
        }
        let end = server.pipe.read(&mut [0; 1]).await;
        assert_eq!(end.expect("closed"), 0);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_comes_too_late_is_nobody_elses() {
    locally(async {
        let mut fixture = Fixture::new(|_, _| {});
        let impatient = fixture.ask(1);
        let mut server = fixture.accept().await;
        let late = server.request().await;
        let error = impatient.await.expect("no panic").expect_err("too late");
        assert!(matches!(error, CallError::OutcomeUnknown(_)), "{error}");
        let other = fixture.ask(10);
        let request = server.request().await;
        server.tell(&late, 1).await;
        server.tell(&request, 2).await;
        let answer = other.await.expect("no panic").expect("an answer");
        assert_eq!(answer.controller_id, 2);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_says_nothing_is_left_for_a_new_connection() {
    locally(async {
        let mut fixture = Fixture::new(|_, _| {});
        let begun = Instant::now();
        let asked = fixture.ask(1);
        let mut silent = fixture.accept().await;
        silent.request().await;
        assert!(asked.await.expect("no panic").is_err());
        let error = reason(fixture.ask(60).await.expect("no panic"));
        assert!(error.ends_with("it does not answer"), "{error}");
        // The one second of the first request, and the stall.
        let passed = begun.elapsed().as_millis();
        assert!((6000..6010).contains(&passed), "{passed} ms");
        let asked = fixture.ask(60);
        let mut server = fixture.accept().await;
        let request = server.request().await;
        server.tell(&request, 3).await;
        assert!(asked.await.expect("no panic").is_ok());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_makes_no_sense_is_left_and_the_outcome_is_unknown() {
    type Answering = fn(&RequestHead) -> Vec<u8>;
    let cases: [(Answering, &str); 4] = [
        (|_| Vec::new(), "it closed the connection"),
        (|_| vec![0xff; 8], "it sends an answer of -1 bytes"),
        (
            |_| [0x7f; 4].to_vec(),
            "it sends an answer of 2139062143 bytes",
        ),
        (
            |request| {
                let mut other = request.clone();
                other.correlation_id = 77;
                encoded_answer(&other, &MetadataResponse::default())
            },
            "it answers request 77 where 1 is due",
        ),
    ];
    for (answer, expected) in cases {
        locally(async {
            let mut fixture = Fixture::new(|_, _| {});
            let asked = fixture.ask(10);
            let mut server = fixture.accept().await;
            let request = server.request().await;
            server.send(answer(&request)).await;
            drop(server);
            let error = asked.await.expect("no panic").expect_err("no answer");
            assert!(matches!(error, CallError::OutcomeUnknown(_)), "{error}");
            assert!(error.to_string().ends_with(expected), "{error}");
            let asked = fixture.ask(10);
            let mut server = fixture.accept().await;
            let request = server.request().await;
            server.tell(&request, 4).await;
            assert!(asked.await.expect("no panic").is_ok());
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_stops_within_an_answer_is_left() {
    locally(async {
        let mut fixture = Fixture::new(|_, _| {});
        let asked = fixture.ask(60);
        let mut server = fixture.accept().await;
        let request = server.request().await;
        let answer = encoded_answer(&request, &MetadataResponse::default());
        let begun = Instant::now();
        server.send(answer[..9].to_vec()).await;
        let error = reason(asked.await.expect("no panic"));
        assert!(error.ends_with("it stopped within an answer"), "{error}");
        assert_eq!(begun.elapsed().as_secs(), 5);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_request_that_did_not_leave_whole_was_not_sent() {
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
async fn failures_are_told_at_once_and_attempts_come_ever_more_slowly() {
    locally(async {
        let mut fixture = Fixture::new(|_, network| network.refusals = AtomicUsize::new(4));
        let begun = Instant::now();
        for _ in 0..4 {
            let error = fixture.ask(10).await.expect("no panic");
            let error = error.expect_err("refused");
            assert!(matches!(error, CallError::NotSent(_)), "{error}");
        }
        let asked = fixture.ask(10);
        let mut attempts = Vec::new();
        for _ in 0..4 {
            let (at, _) = fixture.connections.recv().await.expect("an attempt");
            attempts.push((at - begun).as_millis());
        }
        let mut server = fixture.accept().await;
        attempts.push(begun.elapsed().as_millis());
        // Pauses of 50, 100, 200 and 400 ms; a timer of tokio may be a millisecond late.
        for (at, due) in attempts.into_iter().zip([0, 50, 150, 350, 750]) {
            assert!((due..due + 5).contains(&at), "{at} ms, not {due}");
        }
        let request = server.request().await;
        server.tell(&request, 5).await;
        assert!(asked.await.expect("no panic").is_ok());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_never_says_what_it_knows_is_left_in_time() {
    locally(async {
        let mut fixture = Fixture::new(|_, _| {});
        let (hasty, asked) = (fixture.ask(3), fixture.ask(60));
        let begun = Instant::now();
        let (_, _silent) = fixture.connections.recv().await.expect("a connection");
        let error = hasty.await.expect("no panic").expect_err("its own time");
        assert!(matches!(error, CallError::NotSent(_)), "{error}");
        assert_eq!(begun.elapsed().as_secs(), 3);
        let error = reason(asked.await.expect("no panic"));
        assert!(error.ends_with("it took longer than 10000 ms"), "{error}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn more_than_may_wait_fails_at_once() {
    locally(async {
        let mut fixture = Fixture::new(|options, _| options.request_bytes_max = 40 * 1024);
        let asked = [(); 3].map(|()| fixture.ask(10));
        let mut server = fixture.accept().await;
        for number in 0..2 {
            let request = server.request().await;
            server.tell(&request, number).await;
        }
        let results = asked.map(|asked| async { asked.await.expect("no panic").is_ok() });
        let [first, second, third] = results;
        assert_eq!(
            (first.await, second.await, third.await),
            (true, true, false)
        );
        let _again = fixture.ask(10);
        server.request().await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_nobody_uses_is_closed_and_one_without_a_connector_too() {
    locally(async {
        let mut fixture = Fixture::new(|_, _| {});
        for number in 0..2 {
            let asked = fixture.ask(10);
            let mut server = fixture.accept().await;
            let request = server.request().await;
            server.tell(&request, number).await;
            assert!(asked.await.expect("no panic").is_ok());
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
async fn over_a_real_socket_large_bodies_go_and_come_whole() {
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
                server.tell_versions((0, 9)).await;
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
        let answer = connector
            .send_encoded(request, Duration::from_secs(30))
            .await;
        let answer = answer.expect("an answer");
        assert_eq!(answer.version, 9);
        assert!(answer.body == expected);
        drop(connector);
        serving.await.expect("no panic");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_request_without_an_answer_is_done_when_it_has_left() {
    locally(async {
        let mut fixture = Fixture::new(|_, network| network.pipe_bytes = 300);
        let request = || EncodedRequest {
            api_key: api_key::METADATA,
            versions: (0, 9),
            bytes: 400,
            body: Box::new(|_| Ok(vec![Bytes::from(vec![1; 400])])),
        };
        let timeout = Duration::from_secs(10);
        let first = fixture.connector.send_unanswered(request(), timeout);
        let asked = fixture.ask(10);
        let mut server = fixture.accept().await;
        assert_eq!(server.request().await.body.len(), 400);
        assert_eq!(first.await.map(|answer| answer.body), Ok(Bytes::new()));
        let question = server.request().await;
        server.tell(&question, 3).await;
        asked.await.expect("no panic").expect("its own answer");
        let cut_off = fixture.connector.send_unanswered(request(), timeout);
        drop(server);
        cut_off.await.expect_err("it has not left whole");
    })
    .await;
}
