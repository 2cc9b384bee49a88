//! A request without an envelope, whose body is the value of one record.

use std::borrow::Cow;

use super::record::Record;
use super::{Outcome, write_offset};
use crate::error::{ApiError, Code, Result};
use crate::json::{write_number, write_string};
use crate::request::{count, parameter_bytes, parameters};
use milena_net::http::Request;
use milena_net::http::header::{
    AUTHORIZATION, CONTENT_TYPE, COOKIE, HeaderName, PROXY_AUTHORIZATION,
};
use milena_wire::model::shown;

fn header_name(parameter: &str, text: &str) -> Result<HeaderName> {
    let name = text
        .parse()
        .ok()
        .filter(|name| ![AUTHORIZATION, PROXY_AUTHORIZATION, COOKIE].contains(name));
    name.ok_or_else(|| {
        Code::BadRequest.because(format!(
            "{parameter}={} must name an HTTP header without credentials",
            shown(text).up_to(60)
        ))
    })
}

/// Unknown parameters are ignored, because the senders of webhooks add their own.
pub(super) fn parse<'a>(request: &'a Request, body: &'a [u8]) -> Result<Record<'a>> {
    let mut record = Record::default();
    record.value.bytes = body.into();
    let mut copied = vec![CONTENT_TYPE];
    for (parameter, text) in parameters(request) {
        match &*parameter {
            "partition" => record.partition = Some(count(&parameter, &text)?),
            "key" => record.key.bytes = parameter_bytes(request, "key").unwrap_or_default().into(),
            "key_header" => {
                let name = header_name(&parameter, &text)?;
                let missing = || {
                    Code::BadRequest.because(format!(
                        "the request has no header {name}, which key_header names"
                    ))
                };
                record.key.bytes = request.headers().get(&name).ok_or_else(missing)?.into();
            }
            "header" => {
                let name = header_name(&parameter, &text)?;
                if !copied.contains(&name) {
                    copied.push(name);
                }
            }
            _ => {}
        }
    }
    let headers = request
        .headers()
        .iter()
        .filter(|(name, _)| copied.contains(name));
    record.headers = headers
        .map(|(name, value)| (Cow::from(name.as_str()), value.into()))
        .collect();
    Ok(record)
}

pub(super) fn response(outcomes: &[Outcome], error: Option<ApiError>) -> Result<Vec<u8>> {
    error.map_or(Ok(()), Err)?;
    let mut out = Vec::with_capacity(128);
    for stored in outcomes.iter().flatten() {
        out.extend(b"{\"topic\":");
        write_string(&mut out, &stored.topic);
        write_number(&mut out, ",\"partition\":", stored.partition);
        write_offset(&mut out, ",\"offset\":", stored.offset);
        write_number(&mut out, ",\"timestamp\":", stored.timestamp.0);
        out.extend(b"}\n");
    }
    Ok(out)
}
