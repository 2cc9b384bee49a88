//! Users who log in by SCRAM (KIP-554).

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use super::asking::Call;
use super::{Admin, Each};
use crate::ClientError;
use milena_security::ScramMechanism;
use milena_security::sasl::new_salt;
use milena_wire::message;
use milena_wire::protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use milena_wire::protocol::messages::describe_user_scram_credentials_request::UserName;
use milena_wire::protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest,
};

/// By which mechanism a user can log in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScramCredentialInfo {
    /// Its name, `SCRAM-SHA-256` or `SCRAM-SHA-512`.
    pub mechanism: &'static str,
    /// How often his password was hashed.
    pub iterations: i32,
}

/// A password that is set, or taken from a user.
#[derive(Clone, PartialEq, Eq)]
pub enum UserScramCredentialAlteration {
    /// He logs in with this one from now on.
    Upsertion {
        /// The user.
        user: String,
        /// The mechanism's name.
        mechanism: String,
        /// The password. It is salted and hashed here, and never sent.
        password: String,
        /// How often it is hashed: 4096 to 16384.
        iterations: u32,
    },
    /// He logs in by this mechanism no more.
    Deletion {
        /// The user.
        user: String,
        /// The mechanism's name.
        mechanism: String,
    },
}

/// Without the password.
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
    let mut all = ScramMechanism::ALL.into_iter();
    let found = all.find(|mechanism| mechanism.name().eq_ignore_ascii_case(name));
    found.ok_or_else(|| {
        ClientError::Invalid(format!("{name} is neither SCRAM-SHA-256 nor SCRAM-SHA-512"))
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
        let sentence = format!("a password is not hashed {iterations} times");
        return Err(ClientError::Invalid(sentence));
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
    /// By which mechanisms these users log in, or all that there are.
    ///
    /// # Errors
    /// When no broker answers; of a user, when he has no credentials.
    pub async fn describe_user_scram_credentials(
        &self,
        users: Vec<String>,
    ) -> Result<Each<String, Vec<ScramCredentialInfo>>, ClientError> {
        self.call(async move |call: Call| {
            let name = |name: String| message!(UserName { name: name.into() });
            let users: Vec<UserName> = users.into_iter().map(name).collect();
            let request = message!(DescribeUserScramCredentialsRequest { users: Some(users) });
            let answer = call.ask(move |_| request).await?;
            ClientError::of_answer(answer.error_code, answer.error_message.as_deref())?;
            let results = answer.results.into_iter().map(|result| {
                let told =
                    ClientError::of_answer(result.error_code, result.error_message.as_deref());
                let infos = result.credential_infos.into_iter().filter_map(|info| {
                    let mut all = ScramMechanism::ALL.into_iter();
                    let found = all.find(|one| *one as i8 == info.mechanism)?;
                    Some(ScramCredentialInfo {
                        mechanism: found.name(),
                        iterations: info.iterations,
                    })
                });
                (result.user.to_string(), told.map(|()| infos.collect()))
            });
            Ok(results.collect())
        })
        .await
    }

    /// Sets and deletes passwords.
    ///
    /// # Errors
    /// When no broker is reached, or a mechanism is not known; of a user, when he is refused.
    pub async fn alter_user_scram_credentials(
        &self,
        alterations: Vec<UserScramCredentialAlteration>,
    ) -> Result<Each<String, ()>, ClientError> {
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
                        let one = upsertion(user, mechanism, &password, iterations, random)?;
                        request.upsertions.push(one);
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
            let error = |answer: &AlterUserScramCredentialsResponse| {
                answer.results.first().map(|result| result.error_code)
            };
            let answer = call.change(move |_| request, error).await?;
            let results = answer.results.into_iter().map(|result| {
                let told =
                    ClientError::of_change(result.error_code, result.error_message.as_deref());
                (result.user.to_string(), told)
            });
            Ok(results.collect::<BTreeMap<_, _>>())
        })
        .await
    }
}
