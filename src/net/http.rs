//! An HTTP/1.1 server on hyper, for the monitoring endpoint and the sites of a broker.
//!
//! [`serve`] accepts connections, reads each request completely and writes the response that the
//! [`Site`] returns. Invariants: the request size, the time for a request and its response, and the
//! number of connections are limited. At that limit, a new connection waits while the oldest ones
//! close, each after a response or a pause. A streamed body is produced no faster than the client
//! reads it.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use hyper::header::HeaderValue;
use hyper::server::conn::http1;
use hyper::service::service_fn;
pub use hyper::{Method, StatusCode, Uri, header};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, SemaphorePermit, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::LocalBoxFuture;
use super::listener::{AcceptedStream, Listener};
use super::shutdown::Shutdown;
use super::tls::TlsAcceptor;
use super::transport::Transport;
use milena_security::Principal;
use milena_telemetry::warnings::RateLimitedWarnings;

/// The timeout for the TLS handshake, and by default for each request head.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for producing and writing the response, and by default for reading the request body.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long remaining input is drained before closing, so that the client receives the response.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a client has to send its request before it must make room for another.
const REQUEST_GRACE: Duration = Duration::from_millis(500);
/// How long a full server waits for one connection to close before it asks the next.
const EVICTION_INTERVAL: Duration = Duration::from_millis(2);
/// The length of the kernel's queue, in which further connections wait.
pub const BACKLOG: u32 = 1024;
/// A body up to this size is limited only by the number of connections.
pub const SMALL_BODY_BYTES: usize = 16 << 10;
/// While other uploads wait for memory, one that has it must send these bytes in each such interval.
const UPLOAD_RATE_MIN: (usize, Duration) = (32 << 10, Duration::from_secs(1));
/// While the site lacks memory, a response has two such intervals, and one more for each such size.
const DOWNLOAD_RATE_MIN: (usize, Duration) = (1 << 20, Duration::from_secs(1));

/// A request with its complete body. Over TLS, its extensions have the peer's `Principal`.
pub type Request = hyper::Request<Bytes>;
/// A request without its body.
pub type Head = hyper::http::request::Parts;
pub type Response = hyper::Response<Body>;

/// The limits and the encryption of a server. The default suits probes and scrapers.
#[derive(Debug, Clone)]
pub struct ServerOptions {
    pub head_bytes_max: usize,
    pub body_bytes_max: usize,
    /// The memory for all request bodies above [`SMALL_BODY_BYTES`], with a permit for each byte. It
    /// has at least `body_bytes_max`.
    pub body_memory: Arc<Semaphore>,
    /// How long a body waits for that memory.
    pub memory_timeout: Duration,
    /// The timeout for reading a body, including that wait.
    pub body_timeout: Duration,
    /// The limit of the read and write buffers of a connection. It is at least `head_bytes_max`.
    pub buffer_bytes_max: usize,
    /// The timeout for each request head. It also closes idle connections.
    pub head_timeout: Duration,
    /// There is no limit per address, because all users behind a proxy share one.
    pub connections_max: usize,
    /// The maximum duration of a response with a [`Body::Stream`].
    pub stream_timeout: Duration,
    /// Whether a connection serves several requests. If so, a client that closes its sending side
    /// cancels its request.
    pub keep_alive: bool,
    /// How long a shutdown waits for the requests in progress.
    pub stop_timeout: Duration,
    pub tls: Option<Arc<TlsAcceptor>>,
}

impl Default for ServerOptions {
    fn default() -> ServerOptions {
        ServerOptions {
            head_bytes_max: 8 << 10,
            body_bytes_max: 8 << 10,
            body_memory: Arc::new(Semaphore::new(16 << 20)),
            memory_timeout: RESPONSE_TIMEOUT,
            body_timeout: RESPONSE_TIMEOUT,
            buffer_bytes_max: 128 << 10,
            head_timeout: HEAD_TIMEOUT,
            connections_max: 64,
            stream_timeout: RESPONSE_TIMEOUT,
            keep_alive: false,
            stop_timeout: Duration::ZERO,
            tls: None,
        }
    }
}

/// The body of a response.
#[derive(Debug)]
pub enum Body {
    Full(Bytes),
    /// Ends when the sender is dropped. The receiver is dropped when the client disconnects.
    Stream(mpsc::Receiver<Bytes>),
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let data = match self.get_mut() {
            Body::Full(bytes) => Some(std::mem::take(bytes)).filter(|bytes| !bytes.is_empty()),
            Body::Stream(chunks) => ready!(chunks.poll_recv(cx)),
        };
        Poll::Ready(data.map(|data| Ok(Frame::data(data))))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Body::Full(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Body::Stream(_) => SizeHint::default(),
        }
    }
}

/// Creates a response that clients must not cache.
pub fn response(status: StatusCode, content_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    for (name, value) in [
        (header::CONTENT_TYPE, content_type),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ] {
        let value = HeaderValue::from_static(value);
        response.headers_mut().insert(name, value);
    }
    response
}

/// Creates a `text/plain` response.
pub fn text(status: StatusCode, text: impl Into<String>) -> Response {
    let body = Body::Full(text.into().into());
    response(status, "text/plain; charset=utf-8", body)
}

/// Returns a body that holds `memory` until the client has read it.
pub fn charged(mut body: Vec<u8>, memory: OwnedSemaphorePermit) -> Bytes {
    struct Charged {
        body: Vec<u8>,
        _memory: OwnedSemaphorePermit,
    }
    impl AsRef<[u8]> for Charged {
        fn as_ref(&self) -> &[u8] {
            &self.body
        }
    }
    body.shrink_to_fit();
    Bytes::from_owner(Charged {
        body,
        _memory: memory,
    })
}

/// Why the body of a request was not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UnreadBody {
    #[error("the request body exceeds {bytes_max} bytes")]
    TooLarge { bytes_max: usize },
    #[error("the request body did not end within {} seconds", .0.as_secs())]
    Slow(Duration),
    #[error("other uploads hold the memory for request bodies")]
    NoMemory,
    #[error("the request body has stalled while other uploads wait for its memory")]
    Stalled,
}

impl UnreadBody {
    pub fn status(self) -> StatusCode {
        match self {
            UnreadBody::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            UnreadBody::Slow(_) | UnreadBody::Stalled => StatusCode::REQUEST_TIMEOUT,
            UnreadBody::NoMemory => StatusCode::TOO_MANY_REQUESTS,
        }
    }
}

/// An HTTP request handler.
pub trait Site: 'static {
    /// Returns a response for a request whose body should not be read. It may add extensions.
    fn reject_early(&self, _head: &mut Head, _peer: IpAddr) -> Option<Response> {
        None
    }

    /// Returns the response to a request from `peer`. For HEAD, the server omits the body.
    fn respond(&self, request: Request, peer: IpAddr) -> LocalBoxFuture<'_, Response>;

    /// Returns the response to a request whose body was not read.
    fn reject_body(&self, reason: UnreadBody) -> Response {
        text(reason.status(), format!("{reason}\n"))
    }

    /// Whether requests wait for memory that unread responses may hold. Slow readers are then
    /// disconnected.
    fn lacks_memory(&self) -> bool {
        false
    }
}

/// Serves `site` until shutdown. Must run in a `LocalSet` or on an arbiter.
pub async fn serve(
    listener: Listener,
    site: Rc<dyn Site>,
    options: ServerOptions,
    shutdown: Shutdown,
) {
    let stop_timeout = options.stop_timeout;
    let server = Rc::new(Server {
        site,
        options,
        eviction: Notify::new(),
        waiting_uploads: Rc::default(),
        growing_upload: Semaphore::new(1),
        shutdown: shutdown.clone(),
    });
    let mut connections = JoinSet::new();
    tokio::select! {
        biased;
        () = shutdown.begun() => {}
        never = server.accept(listener, &mut connections) => match never {},
    }
    if !stop_timeout.is_zero() {
        let finished = async { while connections.join_next().await.is_some() {} };
        let _ = timeout(stop_timeout, finished).await;
    }
    connections.shutdown().await;
}

/// The state that the connections of one port share.
struct Server {
    site: Rc<dyn Site>,
    options: ServerOptions,
    /// Asks one connection to close, the oldest first.
    eviction: Notify,
    /// Each upload that waits for memory holds a clone.
    waiting_uploads: Rc<()>,
    /// The right to wait for more memory while holding some.
    growing_upload: Semaphore,
    shutdown: Shutdown,
}

/// What the requests of a connection tell the task that may close it.
struct Progress {
    deadline: Cell<Instant>,
    /// When the last response was ready; `None` before the first request.
    responded: Cell<Option<Instant>>,
    /// Whether the next response is the last.
    is_closing: Cell<bool>,
    /// The size of a large response, and a reference that is live until it has been written.
    unwritten: Cell<(usize, Weak<()>)>,
    has_unwritten: Notify,
}

impl Progress {
    fn prepare(&self, response: &mut Response, options: &ServerOptions) {
        struct Tracked {
            bytes: Bytes,
            _token: Arc<()>,
        }
        impl AsRef<[u8]> for Tracked {
            fn as_ref(&self) -> &[u8] {
                &self.bytes
            }
        }
        let now = Instant::now();
        self.responded.set(Some(now));
        self.deadline
            .set(now + RESPONSE_TIMEOUT.max(options.head_timeout));
        if self.is_closing.get() {
            response
                .headers_mut()
                .insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        match response.body_mut() {
            Body::Stream(_) => self.deadline.set(now + options.stream_timeout),
            Body::Full(bytes) if bytes.len() > SMALL_BODY_BYTES => {
                let token = Arc::new(());
                self.unwritten.set((bytes.len(), Arc::downgrade(&token)));
                self.has_unwritten.notify_one();
                *bytes = Bytes::from_owner(Tracked {
                    bytes: std::mem::take(bytes),
                    _token: token,
                });
            }
            Body::Full(_) => {}
        }
    }

    /// Completes when the client reads a response too slowly while `site` needs its memory.
    async fn stalled(&self, site: &dyn Site) {
        let (step, interval) = DOWNLOAD_RATE_MIN;
        loop {
            self.has_unwritten.notified().await;
            let (bytes, unwritten) = self.unwritten.take();
            let mut intervals = 0;
            while unwritten.strong_count() > 0 {
                if intervals >= 2 + bytes / step && site.lacks_memory() {
                    return;
                }
                sleep(interval).await;
                intervals += 1;
            }
        }
    }
}

impl Server {
    async fn accept(
        self: Rc<Self>,
        mut listener: Listener,
        connections: &mut JoinSet<()>,
    ) -> Infallible {
        let warnings = RateLimitedWarnings::new("milena::net", Duration::from_secs(60));
        let limit = self.options.connections_max.max(1);
        loop {
            let Some((stream, peer)) = listener.next_stream(&warnings).await else {
                continue;
            };
            while connections.try_join_next().is_some() {}
            if connections.len() >= limit {
                warnings.warn(format_args!(
                    "the HTTP server on {} has reached its limit of {limit} connections; new ones wait, and idle ones are closed",
                    listener.address()
                ));
            }
            while connections.len() >= limit {
                self.eviction.notify_one();
                let _ = timeout(EVICTION_INTERVAL, connections.join_next()).await;
            }
            let server = Rc::clone(&self);
            connections.spawn_local(async move {
                if let Err(error) = server.serve_connection(stream, peer.ip()).await {
                    log::debug!("HTTP connection ended: {error}");
                }
            });
        }
    }

    /// Completes when a new connection needs the place of the caller's.
    async fn evicted(&self) {
        sleep(REQUEST_GRACE).await;
        self.eviction.notified().await;
    }

    async fn serve_connection(&self, stream: AcceptedStream, peer: IpAddr) -> io::Result<()> {
        let options = &self.options;
        let mut transport = stream.into_transport()?;
        let mut extensions = hyper::http::Extensions::new();
        if let Some(tls) = &options.tls {
            let handshake = timeout(HEAD_TIMEOUT, tls.handshake(transport)).await?;
            let principal;
            (transport, principal) = handshake.map_err(io::Error::other)?;
            extensions.insert::<Principal>(principal);
        }
        let extensions = &extensions;
        let progress = &Progress {
            deadline: Cell::new(Instant::now() + RESPONSE_TIMEOUT),
            responded: Cell::default(),
            is_closing: Cell::default(),
            unwritten: Cell::default(),
            has_unwritten: Notify::new(),
        };
        let service = service_fn(move |mut request: hyper::Request<Incoming>| async move {
            request.extensions_mut().extend(extensions.clone());
            progress
                .responded
                .update(|time| time.or(Some(Instant::now())));
            let mut response = self.respond(request, peer, &progress.deadline).await?;
            progress.prepare(&mut response, options);
            io::Result::Ok(response)
        });
        let mut is_evicted = false;
        let served = async {
            let io = TokioIo::new(&mut transport);
            let mut connection = pin!(options.builder().serve_connection(io, service));
            let closing = async {
                self.evicted().await;
                // A client that is between two requests would not know whether the next has had an
                // effect, so it learns of the end with the response.
                progress.is_closing.set(true);
                if let Some(responded) = progress.responded.get() {
                    sleep_until(responded + REQUEST_GRACE).await;
                }
            };
            tokio::select! {
                biased;
                result = connection.as_mut() => return result,
                () = closing => is_evicted = true,
                () = self.shutdown.begun() => is_evicted = true,
            }
            // hyper would wait for the rest of the first request's head.
            if progress.responded.get().is_none() {
                return Ok(());
            }
            connection.as_mut().graceful_shutdown();
            connection.await
        };
        let result = tokio::select! {
            biased;
            () = expired(&progress.deadline) => return Err(io::ErrorKind::TimedOut.into()),
            result = served => result,
            () = progress.stalled(&*self.site) => return Err(io::ErrorKind::TimedOut.into()),
        };
        if !is_evicted {
            let _ = timeout(DRAIN_TIMEOUT, drain(&mut transport)).await;
        }
        result.map_err(io::Error::other)
    }

    async fn respond(
        &self,
        request: hyper::Request<Incoming>,
        peer: IpAddr,
        deadline: &Cell<Instant>,
    ) -> io::Result<Response> {
        let body_timeout = self.options.body_timeout;
        deadline.set(Instant::now() + body_timeout + RESPONSE_TIMEOUT);
        let (mut head, body) = request.into_parts();
        if let Some(response) = self.site.reject_early(&mut head, peer) {
            return Ok(response);
        }
        let body = timeout(body_timeout, self.read_body(body)).await;
        deadline.set(Instant::now() + RESPONSE_TIMEOUT);
        Ok(
            match body.unwrap_or(Ok(Err(UnreadBody::Slow(body_timeout))))? {
                Ok((body, _memory)) => {
                    self.site
                        .respond(Request::from_parts(head, body), peer)
                        .await
                }
                Err(reason) => self.site.reject_body(reason),
            },
        )
    }

    /// Reads the body of a request, with the memory for a large one.
    async fn read_body(
        &self,
        mut body: Incoming,
    ) -> io::Result<Result<(Bytes, SemaphorePermit<'_>), UnreadBody>> {
        let bytes_max = self.options.body_bytes_max;
        let memory = &self.options.body_memory;
        let length = body.size_hint().exact();
        if length.is_some_and(|length| length > bytes_max as u64) {
            return Ok(Err(UnreadBody::TooLarge { bytes_max }));
        }
        let mut bytes = Vec::new();
        let mut held = memory.try_acquire_many(0).map_err(io::Error::other)?;
        let mut is_complete = tokio::select! {
            biased;
            result = read_more(&mut body, &mut bytes, SMALL_BODY_BYTES + 1) => result?,
            () = self.evicted() => return Err(io::ErrorKind::TimedOut.into()),
        };
        let (step, interval) = UPLOAD_RATE_MIN;
        while !is_complete && bytes.len() <= bytes_max {
            let needed = length.map_or(bytes_max.min(bytes.len() + step), |length| length as usize);
            if held.num_permits() < needed {
                // A chunked body of unknown length takes its memory in steps.
                let size = length.map_or(bytes_max.min(4 * needed), |_| needed);
                // Uploads that all hold some and wait for more would block each other.
                let turn = (held.num_permits() > 0).then(|| self.growing_upload.try_acquire());
                let patience = match turn {
                    Some(Err(_)) => Duration::ZERO,
                    _ => self.options.memory_timeout,
                };
                let _waiting = Rc::clone(&self.waiting_uploads);
                let more = memory.acquire_many((size - held.num_permits()) as u32);
                let Ok(Ok(more)) = timeout(patience, more).await else {
                    return Ok(Err(UnreadBody::NoMemory));
                };
                held.merge(more);
                bytes.reserve_exact(size.saturating_sub(bytes.len()));
            }
            is_complete = match timeout(interval, read_more(&mut body, &mut bytes, step)).await {
                Err(_) if Rc::strong_count(&self.waiting_uploads) > 1 => {
                    return Ok(Err(UnreadBody::Stalled));
                }
                Err(_) => false,
                Ok(result) => result?,
            };
        }
        if bytes.len() > bytes_max {
            return Ok(Err(UnreadBody::TooLarge { bytes_max }));
        }
        Ok(Ok((bytes.into(), held)))
    }
}

impl ServerOptions {
    fn builder(&self) -> http1::Builder {
        let mut builder = http1::Builder::new();
        builder
            .timer(TokioTimer::new())
            .header_read_timeout(self.head_timeout)
            .max_header_size(self.head_bytes_max)
            .max_buf_size(self.buffer_bytes_max)
            .keep_alive(self.keep_alive)
            .half_close(!self.keep_alive)
            .title_case_headers(true)
            // The date would come from the system's clock, even in the simulation.
            .auto_date_header(false);
        builder
    }
}

/// Waits for a deadline that can be postponed.
async fn expired(deadline: &Cell<Instant>) {
    while Instant::now() < deadline.get() {
        // A request that follows a stream or a pause brings the deadline closer.
        sleep_until(deadline.get().min(Instant::now() + RESPONSE_TIMEOUT)).await;
    }
}

/// Appends at least `count` bytes, or the rest of the body. Returns whether the body has ended.
async fn read_more(body: &mut Incoming, bytes: &mut Vec<u8>, count: usize) -> io::Result<bool> {
    let end = bytes.len() + count;
    while bytes.len() < end {
        let Some(frame) = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await else {
            return Ok(true);
        };
        bytes.extend_from_slice(
            &frame
                .map_err(io::Error::other)?
                .into_data()
                .unwrap_or_default(),
        );
    }
    Ok(false)
}

/// Closes the sending side and discards input until end of stream.
async fn drain(transport: &mut Transport) -> io::Result<()> {
    poll_fn(|cx| transport.poll_shutdown(cx)).await?;
    let mut rest = BytesMut::with_capacity(4096);
    while poll_fn(|cx| transport.poll_read(cx, &mut rest)).await? > 0 {
        rest.clear();
    }
    Ok(())
}

#[cfg(test)]
mod tests;
