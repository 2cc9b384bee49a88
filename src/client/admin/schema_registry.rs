//! Sends REST requests to Milena's schema registry through the connection to a broker, so that the
//! commands and the console need no second address or login.

use bytes::Bytes;

use super::call::Call;
use super::{Admin, node_request};
use crate::ClientError;
use crate::cluster::Purpose;
use milena_net::connector::SCHEMA_REGISTRY;
use milena_wire::model::ErrorCode;

impl Admin {
    /// Returns the JSON of the response, or of the registry's error. `line` is a method and a path.
    ///
    /// # Errors
    /// Fails if no broker responds, or with UNSUPPORTED_VERSION if none has a registry. A request
    /// that `may_change` something is not repeated after an unknown outcome.
    #[doc(hidden)]
    pub fn call_registry(
        &self,
        line: &str,
        body: &str,
        may_change: bool,
    ) -> impl Future<Output = Result<Result<Vec<u8>, Vec<u8>>, ClientError>> {
        let request = Bytes::from(format!("{line}\n{body}"));
        let unknown = if may_change {
            ClientError::Undecided
        } else {
            ClientError::Unreachable
        };
        self.call(async move |call: Call| {
            let mut failure = None;
            for (host, port) in call.cluster().candidates() {
                let connector = call.cluster().connector_to(Purpose::Registry, &host, port);
                match node_request::send(&connector, SCHEMA_REGISTRY, request.clone(), call.timeout(), unknown).await {
                    Ok(body) => return Ok(Ok(body.into())),
                    Err(ClientError::Refused { code: ErrorCode::PolicyViolation, message }) => {
                        return Ok(Err(message.unwrap_or_default().into()));
                    }
                    Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => {}
                    Err(error @ ClientError::Undecided(_)) => return Err(error),
                    Err(error) => failure = Some(error),
                }
                call.cluster().rotate();
            }
            Err(failure.unwrap_or_else(|| ClientError::Refused {
                code: ErrorCode::UnsupportedVersion,
                message: Some("the cluster has no schema registry; start Milena with --registry, or give this command --registry URL".to_owned()),
            }))
        })
    }
}
