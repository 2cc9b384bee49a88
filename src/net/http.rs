//! A minimal HTTP/1.1 server for monitoring endpoints: GET and HEAD, one request per connection.
//!
//! [`serve`] accepts connections, parses the request head and writes the [`Page`] that the [`Site`]
//! returns. Invariants: the request size, the time for a request and its response, and the number
//! of connections are limited. A streamed body is produced no faster than the client reads it.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use httparse::Status;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::LocalBoxFuture;
use super::listener::{Accepted, Listener};
use super::quota::{ConnectionQuota, QuotaLimits};
use super::shutdown::Shutdown;
use super::transport::Transport;
use milena_telemetry::connection_metrics::ConnectionMetrics;
use milena_telemetry::warnings::RateLimitedWarnings;

/// The maximum size of a request head, and the maximum number of headers.
const HEAD_BYTES_MAX: usize = 8 * 1024;
const HEAD_LINES_MAX: usize = 64;
/// The timeout for receiving the request head.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for producing and writing the response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long remaining input is drained before closing, so that the client receives the response.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// The connection limits per address and in total. Further connections are closed.
const CONNECTIONS_PER_ADDRESS_MAX: usize = 16;
const CONNECTIONS_MAX: usize = 64;

/// The parts of an HTTP request that a [`Site`] needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HttpRequest {
    /// The path without the query string.
    pub path: String,
    /// The `Accept` header.
    pub accept: String,
}

/// An HTTP response.
#[derive(Debug)]
pub struct Page {
    /// The status code.
    pub status: u16,
    /// The `Content-Type` header.
    pub content_type: &'static str,
    pub body: Body,
}

/// The body of a response.
#[derive(Debug)]
pub enum Body {
    /// A complete text.
    Whole(String),
    /// A streamed text, which ends when the sender is dropped.
    Pieces(mpsc::Receiver<String>),
}

impl Page {
    /// Creates a `text/plain` response.
    pub fn text(status: u16, text: impl Into<String>) -> Page {
        Page {
            status,
            content_type: "text/plain; charset=utf-8",
            body: Body::Whole(text.into()),
        }
    }
}

/// An HTTP request handler.
pub trait Site: 'static {
    /// Returns the response to a request.
    fn page(&self, request: HttpRequest) -> LocalBoxFuture<'static, Page>;
}

/// Serves `site` until shutdown. Must run in a `LocalSet` or on an arbiter.
pub async fn serve(listener: Listener, site: Rc<dyn Site>, shutdown: Shutdown) {
    let limits = QuotaLimits {
        total: usize::MAX,
        per_address: CONNECTIONS_PER_ADDRESS_MAX,
        overrides: Default::default(),
    };
    // HTTP connections are not counted in the metrics of Kafka connections.
    let quota = ConnectionQuota::new(limits, ConnectionMetrics::default());
    let warnings = RateLimitedWarnings::new("milena::net", Duration::from_secs(60));
    let exchanges = Rc::new(RefCell::new(JoinSet::new()));
    let open = quota.clone();
    let running = Rc::clone(&exchanges);
    let stopping = shutdown.clone();
    let begin = move |accepted: Accepted| {
        let mut running = running.borrow_mut();
        while running.try_join_next().is_some() {}
        if open.open() > CONNECTIONS_MAX {
            return;
        }
        let site = Rc::clone(&site);
        let stopping = stopping.clone();
        running.spawn_local(async move {
            tokio::select! {
                biased;
                () = stopping.begun() => {}
                result = handle_connection(accepted, &*site) => {
                    if let Err(error) = result {
                        log::debug!("HTTP request failed: {error}");
                    }
                }
            }
        });
    };
    listener
        .run(quota, shutdown, Arc::new(warnings), begin)
        .await;
    let mut left = exchanges.take();
    while left.join_next().await.is_some() {}
}

/// Reads one request and writes its response.
async fn handle_connection(accepted: Accepted, site: &dyn Site) -> io::Result<()> {
    let Accepted { stream, slot, .. } = accepted;
    let mut connection = stream.into_transport()?;
    let (request, options) = match timeout(HEAD_TIMEOUT, read_head(&mut connection)).await {
        Err(_) => return Err(io::ErrorKind::TimedOut.into()),
        Ok(head) => match head? {
            Ok((request, options)) => (Ok(request), options),
            Err(refused) => (Err(refused), Options::default()),
        },
    };
    let respond = async {
        let page = match request {
            Ok(request) => site.page(request).await,
            Err(refused) => refused,
        };
        write_page(&mut connection, page, options).await?;
        poll_fn(|cx| connection.poll_shutdown(cx)).await
    };
    timeout(RESPONSE_TIMEOUT, respond).await??;
    let _ = timeout(DRAIN_TIMEOUT, drain(&mut connection)).await;
    drop(slot);
    Ok(())
}

/// The response format that the request selects.
#[derive(Debug, Clone, Copy)]
struct Options {
    /// The method is HEAD.
    head_only: bool,
    /// The client supports chunked encoding (HTTP/1.1).
    supports_chunked: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            head_only: false,
            supports_chunked: true,
        }
    }
}

/// Reads the request head. The inner error is the response to an invalid request.
async fn read_head(connection: &mut Transport) -> io::Result<Result<(HttpRequest, Options), Page>> {
    let mut head = BytesMut::with_capacity(1024);
    loop {
        head.reserve(1024);
        if poll_fn(|cx| connection.poll_read(cx, &mut head)).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Some(parsed) = parse_head(&head) {
            return Ok(parsed);
        }
        if head.len() >= HEAD_BYTES_MAX {
            return Ok(Err(Page::text(431, "the request head is too large\n")));
        }
    }
}

/// Parses a request head. Returns `None` if it is incomplete.
fn parse_head(head: &[u8]) -> Option<Result<(HttpRequest, Options), Page>> {
    let mut lines = [httparse::EMPTY_HEADER; HEAD_LINES_MAX];
    let mut request = httparse::Request::new(&mut lines);
    match request.parse(head) {
        Ok(Status::Complete(_)) => {}
        Ok(Status::Partial) => return None,
        Err(error) => return Some(Err(Page::text(400, format!("invalid request: {error}\n")))),
    }
    let method = request.method.unwrap_or_default();
    if !["GET", "HEAD"].contains(&method) {
        return Some(Err(Page::text(405, "only GET and HEAD are supported\n")));
    }
    let accept: Vec<_> = request
        .headers
        .iter()
        .filter(|line| line.name.eq_ignore_ascii_case("accept"))
        .map(|line| String::from_utf8_lossy(line.value))
        .collect();
    let path = request.path.unwrap_or_default().split('?').next();
    let parsed = HttpRequest {
        path: path.unwrap_or_default().to_owned(),
        accept: accept.join(","),
    };
    let options = Options {
        head_only: method == "HEAD",
        supports_chunked: request.version == Some(1),
    };
    Some(Ok((parsed, options)))
}

fn reason(status: u16) -> &'static str {
    match status {
        200 => "OK",
        400 => "Bad Request",
        404 => "Not Found",
        405 => "Method Not Allowed\r\nAllow: GET, HEAD",
        431 => "Request Header Fields Too Large",
        503 => "Service Unavailable",
        _ => "Error",
    }
}

async fn write_page(connection: &mut Transport, page: Page, options: Options) -> io::Result<()> {
    let length = match &page.body {
        Body::Whole(text) => format!("Content-Length: {}\r\n", text.len()),
        Body::Pieces(_) if options.supports_chunked => "Transfer-Encoding: chunked\r\n".to_owned(),
        Body::Pieces(_) => String::new(),
    };
    let head = format!(
        "HTTP/1.1 {} {}\r\nContent-Type: {}\r\nCache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\n{length}Connection: close\r\n\r\n",
        page.status,
        reason(page.status),
        page.content_type
    );
    let mut pieces = match page.body {
        _ if options.head_only => return write(connection, &[&head]).await,
        Body::Whole(text) => return write(connection, &[&head, &text]).await,
        Body::Pieces(pieces) => pieces,
    };
    write(connection, &[&head]).await?;
    while let Some(piece) = pieces.recv().await {
        if !options.supports_chunked {
            write(connection, &[&piece]).await?;
        } else if !piece.is_empty() {
            let size = format!("{:x}\r\n", piece.len());
            write(connection, &[&size, &piece, "\r\n"]).await?;
        }
    }
    if options.supports_chunked {
        write(connection, &["0\r\n\r\n"]).await?;
    }
    Ok(())
}

/// Writes all of `texts` with vectored writes.
async fn write(connection: &mut Transport, texts: &[&str]) -> io::Result<()> {
    let mut slices: Vec<IoSlice<'_>> = texts.iter().map(|it| IoSlice::new(it.as_bytes())).collect();
    let mut left = slices.as_mut_slice();
    IoSlice::advance_slices(&mut left, 0);
    while !left.is_empty() {
        let written = poll_fn(|cx| connection.poll_write(cx, left, false)).await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        IoSlice::advance_slices(&mut left, written);
    }
    Ok(())
}

/// Discards input until end of stream.
async fn drain(connection: &mut Transport) -> io::Result<()> {
    let mut rest = BytesMut::with_capacity(4096);
    while poll_fn(|cx| connection.poll_read(cx, &mut rest)).await? > 0 {
        rest.clear();
    }
    Ok(())
}

#[cfg(test)]
#[path = "http_tests.rs"]
mod tests;
