//! The HTTP client against scripted responses, over pipes in memory.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Mutex;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;
use crate::Transport;
use crate::listener::{ListenOptions, Listener};
use crate::{Connecting, NetError};

/// Serves each connection the next response. Without one it never responds.
#[derive(Default)]
pub(crate) struct ScriptedServer {
    responses: Mutex<VecDeque<String>>,
    /// Each request, preceded by the address that it was sent to.
    requests: Arc<Mutex<Vec<String>>>,
}

impl ScriptedServer {
    pub(crate) fn new(responses: &[&str]) -> Arc<ScriptedServer> {
        Arc::new(ScriptedServer {
            responses: Mutex::new(responses.iter().map(|one| (*one).to_owned()).collect()),
            ..ScriptedServer::default()
        })
    }

    pub(crate) fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}

impl Network for ScriptedServer {
    fn resolve(&self, _: &str, _: u16) -> io::Result<Vec<SocketAddr>> {
        unreachable!("the client does not listen")
    }

    fn listen(&self, _: SocketAddr, _: &ListenOptions) -> Result<Listener, NetError> {
        unreachable!("the client does not listen")
    }

    fn connect(&self, host: &str, port: u16) -> Connecting {
        let (ours, mut theirs) = tokio::io::duplex(1 << 16);
        let response = self.responses.lock().unwrap().pop_front();
        let requests = Arc::clone(&self.requests);
        let mut request = format!("{host}:{port} ").into_bytes();
        tokio::spawn(async move {
            // The tests run in paused time, so this timeout expires only when the client has sent
            // everything.
            let reading = theirs.read_to_end(&mut request);
            let _ = tokio::time::timeout(Duration::from_millis(1), reading).await;
            requests
                .lock()
                .unwrap()
                .push(String::from_utf8(request).unwrap());
            match response {
                Some(response) => drop(theirs.write_all(response.as_bytes()).await),
                None => std::future::pending().await,
            }
        });
        Box::pin(std::future::ready(Ok(Transport::Pipe(ours))))
    }
}

async fn get(url: &str, responses: &[&str]) -> (Result<String, String>, Vec<String>) {
    let server = ScriptedServer::new(responses);
    let client = HttpClient {
        network: server.clone(),
        tls: TlsSettings::default(),
    };
    let result = client.get(url).await;
    let result = result.map(|body| String::from_utf8(body).unwrap());
    (result.map_err(|error| error.to_string()), server.requests())
}

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}";

fn redirect(location: &str) -> String {
    format!("HTTP/1.1 302 Found\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n")
}

#[tokio::test(start_paused = true)]
async fn requests_use_http_1_1_and_accept_every_body_framing() {
    for response in [
        OK,
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n{\r\n1\r\n}\r\n0\r\n\r\n",
        "HTTP/1.0 200 OK\r\n\r\n{}",
    ] {
        let (body, requests) = get("http://issuer.test?realm=a", &[response]).await;
        assert_eq!(body.unwrap(), "{}");
        let expected = "issuer.test:80 GET /?realm=a HTTP/1.1\r\nhost: issuer.test\r\n";
        assert!(requests[0].starts_with(expected), "{requests:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn redirects_are_followed_and_credentials_stay_with_their_origin() {
    let hops = ["/b/c", "d?x", "?y", "//other.test:81/e", "http://[::1]/f"].map(redirect);
    let responses: Vec<&str> = hops.iter().map(String::as_str).chain([OK]).collect();
    let (body, requests) = get("http://me:p%40ss@issuer.test/a", &responses).await;
    assert_eq!(body.unwrap(), "{}");
    let seen: Vec<_> = requests
        .iter()
        .map(|request| {
            let target = request.split(" HTTP").next().unwrap();
            (
                target,
                request.contains("authorization: Basic bWU6cEBzcw=="),
            )
        })
        .collect();
    let expected = [
        ("issuer.test:80 GET /a", true),
        ("issuer.test:80 GET /b/c", true),
        ("issuer.test:80 GET /b/d?x", true),
        ("issuer.test:80 GET /b/d?y", true),
        ("other.test:81 GET /e", false),
        ("::1:80 GET /f", false),
    ];
    assert_eq!(seen, expected);
}

#[test]
fn a_redirect_never_drops_tls_or_leaves_http() {
    let url = Url::parse("https://issuer.test/keys").unwrap();
    assert!(url.redirect("https://other.test/keys").is_ok());
    for location in ["http://issuer.test/keys", "file:///keys.json"] {
        assert!(url.redirect(location).is_err(), "{location}");
    }
    for invalid in [
        "",
        "a/b",
        "ftp://a/b",
        "http:///b",
        "http://a:x/",
        "http://a/b c",
    ] {
        assert!(Url::parse(invalid).is_err(), "{invalid}");
    }
}

#[tokio::test(start_paused = true)]
async fn bad_responses_are_errors() {
    let large = format!("HTTP/1.0 200 OK\r\n\r\n{}", " ".repeat(BODY_BYTES_MAX + 1));
    let endless = redirect("/keys");
    for (responses, expected) in [
        (&["HTTP/1.1 404 Not Found\r\n\r\n"][..], "status 404"),
        (
            &["HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{}"],
            "exchange failed",
        ),
        (&["hello"], "exchange failed"),
        (&[&large], "larger than"),
        (&[endless.as_str(); 10], "too many redirects"),
        (&[], "within 10 s"),
    ] {
        let error = get("http://issuer.test/keys", responses)
            .await
            .0
            .unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
