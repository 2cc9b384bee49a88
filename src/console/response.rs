//! HTTP responses.

use bytes::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue, LOCATION};
use hyper::{Response, StatusCode};
use maud::Html;
use tokio::sync::mpsc;

/// The body of a response.
#[derive(Debug)]
pub enum Body {
    /// A complete body.
    Full(Bytes),
    /// A live tail or an export. It ends when the sender is dropped. Drop the receiver when the
    /// browser disconnects.
    Stream(mpsc::Receiver<Bytes>),
}

pub(crate) fn new(status: StatusCode, content_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let content_type = HeaderValue::from_static(content_type);
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

pub(crate) fn html(status: StatusCode, page: Html) -> Response<Body> {
    let body = Body::Full(page.into_string().into());
    new(status, "text/html; charset=utf-8", body)
}

pub(crate) fn text(status: StatusCode, text: &str) -> Response<Body> {
    let body = Body::Full(format!("{text}\n").into());
    new(status, "text/plain; charset=utf-8", body)
}

pub(crate) fn redirect(location: &str) -> Response<Body> {
    with_header(text(StatusCode::SEE_OTHER, ""), LOCATION, location)
}

/// Adds a header, unless `value` contains characters that a header cannot carry.
pub(crate) fn with_header(
    mut response: Response<Body>,
    name: HeaderName,
    value: &str,
) -> Response<Body> {
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().append(name, value);
    }
    response
}
