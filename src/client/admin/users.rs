//! Admin operations on SCRAM credentials (KIP-554).

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use super::call::Call;
use super::{Admin, Each};
use crate::ClientError;
use milena_security::ScramMechanism;
use milena_security::sasl::new_salt;
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use milena_wire::protocol::messages::describe_user_scram_credentials_request::UserName;
use milena_wire::protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest,
};

/// A SCRAM credential of a user, without the secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScramCredentialInfo {
    /// The mechanism name: `SCRAM-SHA-256` or `SCRAM-SHA-512`.
    pub mechanism: &'static str,
    /// The iteration count used to hash the password.
    pub iterations: i32,
}

/// A change to a user's SCRAM credential.
#[derive(Clone, PartialEq, Eq)]
pub enum UserScramCredentialAlteration {
    /// Creates or replaces the user's credential for a mechanism.
    Upsertion {
        /// The user name.
        user: String,
        /// `SCRAM-SHA-256` or `SCRAM-SHA-512`.
        mechanism: String,
        /// The password. The client salts and hashes it, and never sends it.
        password: String,
        /// The iteration count, from 4096 to 16384.
        iterations: u32,
    },
    /// Deletes the user's credential for a mechanism.
    Deletion {
        /// The user name.
        user: String,
        /// `SCRAM-SHA-256` or `SCRAM-SHA-512`.
        mechanism: String,
    },
}

/// Omits the password.
impl std::fmt::Debug for UserScramCredentialAlteration {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            UserScramCredentialAlteration::Upsertion {
                user, mechanism, ..
            } => write!(f, "{mechanism} of {user} is set"),
            UserScramCredentialAlteration::Deletion { user, mechanism } => {
                write!(f, "{mechanism} of {user} is deleted")
            }
        }
    }
}

fn mechanism(name: &str) -> Result<ScramMechanism, ClientError> {
    let found = ScramMechanism::ALL
        .into_iter()
        .find(|mechanism| mechanism.name().eq_ignore_ascii_case(name));
    found.ok_or_else(|| {
        ClientError::Invalid(format!(
            "unknown SCRAM mechanism {name}: expected SCRAM-SHA-256 or SCRAM-SHA-512"
        ))
    })
}

fn upsertion(
    user: String,
    mechanism: ScramMechanism,
    password: &str,
    iterations: u32,
    random: [u8; 16],
) -> Result<ScramCredentialUpsertion, ClientError> {
    let times = NonZeroU32::new(iterations);
    let wire = i32::try_from(iterations).ok();
    let (Some(times), Some(wire)) = (times, wire) else {
        return Err(ClientError::Invalid(format!(
            "invalid SCRAM iteration count {iterations}: expected 4096 to 16384"
        )));
    };
    let salt = new_salt(random);
    let salted = mechanism.salted_password(password, &salt, times);
    Ok(message!(ScramCredentialUpsertion {
        name: user.into(),
        mechanism: mechanism as i8,
        iterations: wire,
        salt: salt.into(),
        salted_password: salted.into(),
    }))
}

impl Admin {
    /// Returns the SCRAM credentials of `users`, or of all users if the list is empty.
    ///
    /// # Errors
    /// The call fails if no broker responds. A user fails if it has no credentials.
    pub fn describe_user_scram_credentials(
        &self,
        users: Vec<String>,
    ) -> impl Future<Output = Result<Each<String, Vec<ScramCredentialInfo>>, ClientError>> {
        self.call(async move |call: Call| {
            let name = |name: String| message!(UserName { name: name.into() });
            let users: Vec<UserName> = users.into_iter().map(name).collect();
            let request = message!(DescribeUserScramCredentialsRequest { users: Some(users) });
            let response = call.query(move |_| request).await?;
            ClientError::check_response(response.error_code, response.error_message.as_deref())?;
            let results = response.results.into_iter().map(|result| {
                let outcome =
                    ClientError::check_response(result.error_code, result.error_message.as_deref());
                let infos = result.credential_infos.into_iter().filter_map(|info| {
                    let found = ScramMechanism::ALL
                        .into_iter()
                        .find(|item| *item as i8 == info.mechanism)?;
                    Some(ScramCredentialInfo {
                        mechanism: found.name(),
                        iterations: info.iterations,
                    })
                });
                (result.user.to_string(), outcome.map(|()| infos.collect()))
            });
            Ok(results.collect_tree())
        })
    }

    /// Creates, replaces and deletes SCRAM credentials.
    ///
    /// # Errors
    /// The call fails if no broker is reachable or a mechanism is unknown. A user fails if the
    /// broker rejects the change.
    pub fn alter_user_scram_credentials(
        &self,
        alterations: Vec<UserScramCredentialAlteration>,
    ) -> impl Future<Output = Result<Each<String, ()>, ClientError>> {
        self.call(async move |call: Call| {
            let mut request = AlterUserScramCredentialsRequest::default();
            for alteration in alterations {
                match alteration {
                    UserScramCredentialAlteration::Upsertion {
                        user,
                        mechanism: name,
                        password,
                        iterations,
                    } => {
                        let random = call.cluster().random();
                        let mechanism = mechanism(&name)?;
                        let item = upsertion(user, mechanism, &password, iterations, random)?;
                        request.upsertions.push(item);
                    }
                    UserScramCredentialAlteration::Deletion {
                        user,
                        mechanism: name,
                    } => request.deletions.push(message!(ScramCredentialDeletion {
                        name: user.into(),
                        mechanism: mechanism(&name)? as i8,
                    })),
                }
            }
            let error = |response: &AlterUserScramCredentialsResponse| {
                response.results.first().map(|result| result.error_code)
            };
            let response = call.mutate(move |_| request, error).await?;
            let results = response.results.into_iter().map(|result| {
                let outcome =
                    ClientError::check_mutation(result.error_code, result.error_message.as_deref());
                (result.user.to_string(), outcome)
            });
            Ok(results.collect_tree::<BTreeMap<_, _>>())
        })
    }
}
