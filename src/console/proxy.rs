//! Serving behind a reverse proxy: the base path, and the address of the browser.
//!
//! Pages and routes use paths without the base path. It is removed from each request and added to
//! each response here, so that no page can omit it.

use std::net::{IpAddr, SocketAddr};

use hyper::header::{CONTENT_TYPE, HeaderValue, LOCATION};
use hyper::{HeaderMap, Response};
use ipnet::IpNet;

use crate::guard;
use crate::response::Body;

/// The attributes that may hold a link.
const LINK_ATTRIBUTES: [&str; 5] = ["href", "src", "action", "formaction", "data-url"];

/// Returns the last address that is not a trusted proxy. Each proxy appends its own peer to
/// `X-Forwarded-For`, so earlier entries may come from the browser.
pub(crate) fn browser_address(peer: IpAddr, headers: &HeaderMap, trusted: &[IpNet]) -> IpAddr {
    let lines = headers.get_all("x-forwarded-for").iter().rev();
    let mut hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    let mut address = peer.to_canonical();
    while trusted.iter().any(|network| network.contains(&address))
        && let Some(hop) = hops.next().and_then(parse_hop)
    {
        address = hop.to_canonical();
    }
    address
}

fn parse_hop(hop: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(hop).ok()?.trim();
    let with_port = |_| text.parse().map(|address: SocketAddr| address.ip());
    text.parse().or_else(with_port).ok()
}

/// Removes the base path, unless the proxy has already done that.
pub(crate) fn route<'a>(base_path: &str, path: &'a str) -> &'a str {
    match path.strip_prefix(base_path) {
        Some("") => "/",
        Some(rest) if rest.starts_with('/') => rest,
        _ => path,
    }
}

/// Adds the base path to the links in HTML. Text cannot be mistaken for a link, because `maud`
/// escapes its quotes.
pub(crate) fn prefix_links(base_path: &str, html: String) -> String {
    if base_path.is_empty() {
        return html;
    }
    LINK_ATTRIBUTES.iter().fold(html, |html, name| {
        html.replace(&format!(" {name}=\"/"), &format!(" {name}=\"{base_path}/"))
    })
}

/// Adds the base path to a redirect or a page, and keeps nginx from buffering a stream.
pub(crate) fn adapt(base_path: &str, response: Response<Body>) -> Response<Body> {
    let (mut head, mut body) = response.into_parts();
    let header = |name: &str| guard::header(&head.headers, name).unwrap_or_default();
    let location = Some(header(LOCATION.as_str())).filter(|it| it.starts_with('/'));
    let location = location.and_then(|path| format!("{base_path}{path}").parse().ok());
    match &mut body {
        Body::Full(html) if header(CONTENT_TYPE.as_str()).starts_with("text/html") => {
            *html = prefix_links(base_path, String::from_utf8_lossy(html).into_owned()).into();
        }
        Body::Full(_) => {}
        Body::Stream(_) => {
            head.headers
                .insert("x-accel-buffering", HeaderValue::from_static("no"));
        }
    }
    if let Some(location) = location {
        head.headers.insert(LOCATION, location);
    }
    Response::from_parts(head, body)
}

#[cfg(test)]
mod tests {
    use maud::html;

    use super::*;

    #[test]
    fn only_trusted_proxies_name_the_browser() {
        let trusted = ["127.0.1.0/24".parse().unwrap()];
        for (peer, lines, expected) in [
            ("127.0.0.1", &["127.0.0.9"][..], "127.0.0.1"),
            ("127.0.1.1", &[], "127.0.1.1"),
            ("::ffff:127.0.1.1", &["127.0.0.9:80"], "127.0.0.9"),
            (
                "127.0.1.1",
                &["127.0.0.8, 127.0.0.9, 127.0.1.2"],
                "127.0.0.9",
            ),
            ("127.0.1.1", &["127.0.0.8", "ý,::1"], "::1"),
            ("127.0.1.1", &["127.0.0.8, unknown"], "127.0.1.1"),
        ] {
            let mut headers = HeaderMap::new();
            for line in lines {
                let value = HeaderValue::from_bytes(line.as_bytes()).unwrap();
                headers.append("x-forwarded-for", value);
            }
            let address = browser_address(peer.parse().unwrap(), &headers, &trusted);
            assert_eq!(address.to_string(), expected, "{lines:?}");
        }
    }

    #[test]
    fn the_base_path_is_a_whole_segment_and_changes_no_text() {
        let routes = ["/top", "/top/", "/top/acls", "/topics"].map(|it| route("/top", it));
        assert_eq!(routes, ["/", "/", "/acls", "/topics"]);
        let text = r#" href="/a""#;
        let page = |link| html! { a href=(link) title=(text) { (text) } }.into_string();
        assert_eq!(prefix_links("/top", page("/acls")), page("/top/acls"));
    }
}
