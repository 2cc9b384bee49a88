//! Sends Milena's own requests, whose response is an error code followed by a body or a message.

use std::time::Duration;

use bytes::Bytes;

use crate::ClientError;
use milena_net::connector::{CallError, Connector, EncodedRequest};
use milena_wire::model::ErrorCode;

pub(super) fn unsupported() -> ClientError {
    ClientError::Refused {
        code: ErrorCode::UnsupportedVersion,
        message: Some("the broker is not Milena, or runs an older release".to_owned()),
    }
}

/// Sends a request once. `unknown` builds the error for a request that may have been executed.
pub(super) async fn send(
    connector: &Connector,
    (api_key, version): (i16, i16),
    body: Bytes,
    timeout: Duration,
    unknown: fn(String) -> ClientError,
) -> Result<Bytes, ClientError> {
    let encoded = EncodedRequest {
        api_key,
        versions: (version, version),
        bytes: body.len(),
        body: Box::new(move |_| Ok(vec![body])),
    };
    let response = match connector.send_encoded(encoded, timeout).await {
        Ok(response) => response.body,
        Err(CallError::UnsupportedVersion { .. }) => return Err(unsupported()),
        Err(CallError::OutcomeUnknown(why)) => return Err(unknown(why)),
        Err(error) => return Err(error.into()),
    };
    let (code, rest) = response
        .split_first_chunk()
        .ok_or_else(|| unknown("the response is truncated".to_owned()))?;
    let message = || String::from_utf8_lossy(rest).into_owned();
    match ErrorCode::from_code(i16::from_be_bytes(*code)) {
        Some(ErrorCode::None) => Ok(response.slice_ref(rest)),
        Some(ErrorCode::UnsupportedVersion) => Err(unsupported()),
        Some(ErrorCode::RequestTimedOut) => Err(unknown(message())),
        code => Err(ClientError::Refused {
            code: code.unwrap_or(ErrorCode::UnknownServerError),
            message: Some(message()),
        }),
    }
}
