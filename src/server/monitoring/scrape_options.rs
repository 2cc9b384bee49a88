//! The options with which a client makes a scrape smaller: its level of detail, and compression.

use milena_net::http::{Request, header};

/// The smallest unit that gets series of its own. The lag of groups is not affected.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Detail {
    Broker,
    Topic,
    Partition,
}

impl Detail {
    /// Reads the query parameter `detail`. Returns `None` if its value is unknown.
    pub(super) fn of(request: &Request) -> Option<Detail> {
        let mut parameters = request.uri().query().unwrap_or_default().split('&');
        match parameters.find_map(|it| it.strip_prefix("detail=")) {
            None | Some("partition") => Some(Detail::Partition),
            Some("topic") => Some(Detail::Topic),
            Some("broker") => Some(Detail::Broker),
            Some(_) => None,
        }
    }
}

/// Whether `Accept-Encoding` lists gzip with a weight above zero.
pub(super) fn accepts_gzip(request: &Request) -> bool {
    request
        .headers()
        .get_all(header::ACCEPT_ENCODING)
        .iter()
        .flat_map(|value| value.to_str().unwrap_or_default().split(','))
        .any(|coding| {
            let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
            name.trim().eq_ignore_ascii_case("gzip")
                && weight.contains(|it| matches!(it, '1'..='9'))
        })
}
