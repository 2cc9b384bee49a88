//! Restores and purges deleted topics, for the status request that `node_status` has authorized.

use std::rc::Rc;

use serde_json::Value;

use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::handler::REQUEST_TIMEOUT;
use milena_metadata::controller::{Reply, Request, RetentionChange, require_level};
use milena_net::LocalBoxFuture;
use milena_quorum::node_request::Refused;
use milena_wire::model::ErrorCode;
use milena_wire::model::deleted_topics::LEVEL;

/// Sends a change to the controller, and returns the encoded response.
pub(crate) fn submit(
    gateway: Rc<Gateway>,
    change: RetentionChange,
) -> LocalBoxFuture<'static, Result<Vec<u8>, Refused>> {
    let submitted = async move {
        // Below that level, the controller may run a release that cannot decode the request.
        require_level(&gateway.image.load(), LEVEL).map_err(|refusal| ApiError::from(&refusal))?;
        match gateway
            .controller
            .send(Request::ChangeRetention(change), REQUEST_TIMEOUT)
            .await?
        {
            Reply::ChangeRetention(result) => result.map_err(|refusal| ApiError::from(&refusal)),
            _ => Err(ErrorCode::UnknownServerError.into()),
        }
    };
    Box::pin(async move {
        match submitted.await {
            Ok(()) => Ok(Value::Null.to_string().into_bytes()),
            Err(ApiError { code, message, .. }) => {
                let reason =
                    message.map_or_else(|| code.to_string(), |message| message.to_string());
                Err(Refused { code, reason })
            }
        }
    })
}
