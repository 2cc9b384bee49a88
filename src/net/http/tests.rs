use std::net::{Ipv4Addr, SocketAddr};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::LocalSet;

use super::*;
use crate::listener::ListenOptions;

/// Echoes the path and the body. `/stream` returns chunks, and `/endless` never ends.
struct Echo;

impl Site for Echo {
    fn respond(&self, request: Request, _: IpAddr) -> LocalBoxFuture<'_, Response> {
        Box::pin(async move {
            let path = request.uri().path().to_owned();
            if !["/stream", "/endless"].contains(&&*path) {
                let body = String::from_utf8_lossy(request.body());
                return text(StatusCode::OK, format!("{path} {body}"));
            }
            let (sender, chunks) = mpsc::channel(1);
            tokio::task::spawn_local(async move {
                for chunk in ["one ", "", "two"] {
                    let _ = sender.send(chunk.into()).await;
                }
                if path == "/endless" {
                    sender.closed().await;
                }
            });
            response(StatusCode::OK, "text/plain", Body::Stream(chunks))
        })
    }
}

/// Sends `request` and reads until the server closes the connection.
async fn fetch(address: SocketAddr, request: &[u8]) -> String {
    let mut connection = TcpStream::connect(address).await.unwrap();
    connection.write_all(request).await.unwrap();
    let mut response = String::new();
    connection.read_to_string(&mut response).await.unwrap();
    response
}

/// Runs a test against a server, then checks that the server stops on shutdown.
async fn with_server<T>(test: impl AsyncFnOnce(SocketAddr) -> T) -> T {
    with_options(ServerOptions::default(), test).await
}

async fn with_options<T>(options: ServerOptions, test: impl AsyncFnOnce(SocketAddr) -> T) -> T {
    let local = LocalSet::new();
    local
        .run_until(async {
            let any = (Ipv4Addr::LOCALHOST, 0).into();
            let listener = Listener::bind(any, &ListenOptions::default()).unwrap();
            let address = listener.address();
            let shutdown = Shutdown::new();
            let served = serve(listener, Rc::new(Echo), options, shutdown.clone());
            let served = tokio::task::spawn_local(served);
            let outcome = test(address).await;
            shutdown.begin();
            served.await.unwrap();
            outcome
        })
        .await
}

#[tokio::test]
async fn fixed_and_streamed_bodies_are_sent_and_the_connection_is_closed() {
    with_server(async |address| {
        let request = b"POST /a?b=c HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\nx,y";
        let whole = fetch(address, request).await;
        assert!(whole.starts_with("HTTP/1.1 200 OK\r\n"), "{whole}");
        assert!(whole.contains("\r\nContent-Length: 6\r\n"), "{whole}");
        assert!(whole.ends_with("\r\n\r\n/a x,y"), "{whole}");
        let pieces = fetch(address, b"GET /stream HTTP/1.1\r\n\r\n").await;
        assert!(
            pieces.contains("\r\nTransfer-Encoding: chunked\r\n"),
            "{pieces}"
        );
        assert!(
            pieces.ends_with("\r\n\r\n4\r\none \r\n3\r\ntwo\r\n0\r\n\r\n"),
            "{pieces}"
        );
        let old = fetch(address, b"GET /stream HTTP/1.0\r\n\r\n").await;
        assert!(old.ends_with("\r\n\r\none two"), "{old}");
        let head = fetch(address, b"HEAD /a HTTP/1.1\r\n\r\n").await;
        assert!(head.ends_with("\r\n\r\n"), "{head}");
    })
    .await;
}

#[tokio::test]
async fn invalid_requests_get_an_error_status() {
    with_server(async |address| {
        let long = [b"GET /".as_slice(), &vec![b'a'; 16 << 10]].concat();
        let posted = b"POST / HTTP/1.1\r\nContent-Length: 9000\r\n\r\nabc";
        let requests: [(&[u8], &str); 4] = [
            (b"\x00\x01\x02\x03\r\n\r\n", "400 Bad Request"),
            (posted, "413 Payload Too Large"),
            (&long, "431 Request Header Fields Too Large"),
            (&b"GET / HTTP/1.1\r\n".repeat(2), "400 Bad Request"),
        ];
        for (request, status) in requests {
            let refused = fetch(address, request).await;
            assert!(
                refused.starts_with(&format!("HTTP/1.1 {status}\r\n")),
                "{refused}"
            );
        }
    })
    .await;
}

fn with_two_connections() -> ServerOptions {
    ServerOptions {
        connections_max: 2,
        keep_alive: true,
        // Only an eviction can end an idle connection.
        head_timeout: Duration::from_secs(3600),
        ..ServerOptions::default()
    }
}

const LAST_REQUEST: &[u8] = b"GET /a HTTP/1.1\r\nConnection: close\r\n\r\n";

#[tokio::test]
async fn requests_beyond_the_connection_limit_wait() {
    with_options(with_two_connections(), async |address| {
        let requests: JoinSet<_> = (0..40).map(|_| fetch(address, LAST_REQUEST)).collect();
        for response in requests.join_all().await {
            assert!(response.ends_with("/a "), "{response}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_stalled_connection_makes_room_and_a_response_in_progress_continues() {
    let stalled: [&[u8]; 4] = [
        b"",
        b"GET /a HT",
        b"GET /a HTTP/1.1\r\n\r\n",
        b"POST /a HTTP/1.1\r\nContent-Length: 2\r\n\r\na",
    ];
    for request in stalled {
        with_options(with_two_connections(), async |address| {
            let mut streaming = TcpStream::connect(address).await.unwrap();
            let endless = b"GET /endless HTTP/1.1\r\n\r\n";
            streaming.write_all(endless).await.unwrap();
            let mut idle = TcpStream::connect(address).await.unwrap();
            idle.write_all(request).await.unwrap();
            assert!(fetch(address, LAST_REQUEST).await.ends_with("/a "));
            idle.read_to_end(&mut Vec::new()).await.unwrap();
            assert!(streaming.read(&mut [0; 4096]).await.unwrap() > 0);
            let next = streaming
                .try_read(&mut [0; 1])
                .map_err(|error| error.kind());
            assert_eq!(next, Err(io::ErrorKind::WouldBlock));
            // An open connection must not delay the shutdown.
            streaming
        })
        .await;
    }
}

async fn try_fetch(address: SocketAddr, request: &[u8]) -> io::Result<String> {
    let mut connection = TcpStream::connect(address).await?;
    connection.write_all(request).await?;
    let mut response = String::new();
    connection.read_to_string(&mut response).await?;
    Ok(response)
}

#[tokio::test]
async fn a_chunked_request_body_is_limited() {
    with_server(async |address| {
        let chunk = format!("1000\r\n{}\r\n", "a".repeat(0x1000));
        let head = "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n";
        let request = format!("{head}{}0\r\n\r\n", chunk.repeat(3));
        let response = fetch(address, request.as_bytes()).await;
        assert!(response.starts_with("HTTP/1.1 413 "), "{response}");
    })
    .await;
}

#[tokio::test]
async fn a_kept_connection_serves_several_requests() {
    let options = ServerOptions {
        keep_alive: true,
        ..ServerOptions::default()
    };
    with_options(options, async |address| {
        let requests = b"GET /a HTTP/1.1\r\n\r\nGET /b HTTP/1.1\r\nConnection: close\r\n\r\n";
        let responses = fetch(address, requests).await;
        assert_eq!(responses.matches("200 OK").count(), 2, "{responses}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn incomplete_requests_and_endless_streams_are_closed() {
    with_server(async |address| {
        for request in [
            "",
            "GET / HT",
            "POST / HTTP/1.1\r\nContent-Length: 3\r\n\r\na",
            "GET /endless HTTP/1.1\r\n\r\n",
        ] {
            let response = try_fetch(address, request.as_bytes()).await;
            assert!(!response.unwrap_or_default().ends_with("0\r\n\r\n"));
        }
    })
    .await;
}

#[tokio::test]
async fn a_stalled_upload_loses_its_memory_to_a_waiting_one() {
    const BYTES: usize = 4 * SMALL_BODY_BYTES;
    let options = ServerOptions {
        body_bytes_max: BYTES,
        body_memory: Arc::new(Semaphore::new(BYTES + 1)),
        ..ServerOptions::default()
    };
    with_options(options, async |address| {
        let upload = |sent| {
            format!(
                "POST / HTTP/1.1\r\nContent-Length: {BYTES}\r\n\r\n{}",
                "x".repeat(sent)
            )
        };
        let mut idle = TcpStream::connect(address).await.unwrap();
        idle.write_all(upload(1).as_bytes()).await.unwrap();
        let mut stalled = TcpStream::connect(address).await.unwrap();
        stalled
            .write_all(upload(BYTES / 2).as_bytes())
            .await
            .unwrap();
        let mut status = [0; 12];
        while stalled.try_read(&mut status).is_err() {
            assert!(
                fetch(address, upload(BYTES).as_bytes())
                    .await
                    .contains("200 OK")
            );
        }
        assert_eq!(&status, b"HTTP/1.1 408");
        // An upload that has sent little takes no memory, and may continue.
        idle.write_all(&[b'x'; BYTES - 1]).await.unwrap();
        let mut response = String::new();
        idle.read_to_string(&mut response).await.unwrap();
        assert!(response.contains("200 OK"));
    })
    .await;
}

#[tokio::test]
async fn a_body_without_memory_or_without_an_end_gets_a_status() {
    let timeout = Duration::from_millis(10);
    let large = "x".repeat(2 * SMALL_BODY_BYTES);
    for (memory_timeout, body_timeout, sent, status) in [
        (timeout, RESPONSE_TIMEOUT, &*large, " 429 "),
        (RESPONSE_TIMEOUT, timeout, "x", " 408 "),
    ] {
        let options = ServerOptions {
            body_bytes_max: large.len(),
            body_memory: Arc::new(Semaphore::new(0)),
            memory_timeout,
            body_timeout,
            ..ServerOptions::default()
        };
        let request = format!(
            "POST / HTTP/1.1\r\nContent-Length: {}\r\n\r\n{sent}",
            large.len()
        );
        let response = with_options(options, async |address| {
            fetch(address, request.as_bytes()).await
        })
        .await;
        assert!(response.contains(status), "{response}");
    }
}

#[tokio::test]
async fn a_busy_connection_makes_room_with_a_last_response() {
    let options = ServerOptions {
        connections_max: 1,
        ..with_two_connections()
    };
    with_options(options, async |address| {
        let mut busy = TcpStream::connect(address).await.unwrap();
        let waiting = tokio::task::spawn_local(fetch(address, LAST_REQUEST));
        let mut response = [0; 1024];
        while !String::from_utf8_lossy(&response).contains("Connection: close") {
            sleep(Duration::from_millis(5)).await;
            busy.write_all(b"GET /b HTTP/1.1\r\n\r\n").await.unwrap();
            assert!(
                busy.read(&mut response).await.unwrap() > 0,
                "closed without notice"
            );
        }
        assert!(waiting.await.unwrap().ends_with("/a "));
    })
    .await;
}

#[tokio::test]
async fn a_chunked_upload_takes_only_the_memory_that_it_needs() {
    let options = ServerOptions {
        body_bytes_max: 1 << 20,
        body_memory: Arc::new(Semaphore::new(1 << 19)),
        memory_timeout: Duration::ZERO,
        ..ServerOptions::default()
    };
    with_options(options, async |address| {
        let chunk = format!("1000\r\n{}\r\n", "a".repeat(0x1000));
        let head = "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n";
        for (chunks, status) in [(30, " 200 "), (200, " 429 ")] {
            let request = format!("{head}{}0\r\n\r\n", chunk.repeat(chunks));
            assert!(
                fetch(address, request.as_bytes()).await.contains(status),
                "{status}"
            );
        }
    })
    .await;
}
