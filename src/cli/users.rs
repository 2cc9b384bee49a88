//! The SCRAM credential part of `milena configs --entity-type users`.
//!
//! Passwords are hashed by the client, and are never printed or sent.

use serde_json::{Value, json};

use super::session::{Done, Failure, Session};
use milena_client::UserScramCredentialAlteration as Alteration;
use milena_security::sasl::WrittenCredential;

/// Returns the SCRAM mechanisms of one user or of all users, as text and as JSON. With `is_known`,
/// a user without credentials is not an error.
pub(super) async fn describe(
    session: &Session,
    name: Option<&str>,
    is_known: bool,
) -> Result<(String, Vec<Value>), Failure> {
    let names = name.map(str::to_owned).into_iter().collect();
    let users = session.admin.describe_user_scram_credentials(names).await?;
    let mut text = String::new();
    let mut json = Vec::new();
    for (user, found) in users {
        let infos = match found {
            Ok(infos) => infos,
            Err(_) if is_known => continue,
            Err(error) => {
                session.failed(format!("user {user}"), &error);
                continue;
            }
        };
        let written: Vec<String> = infos
            .iter()
            .map(|info| format!("{}=iterations={}", info.mechanism, info.iterations))
            .collect();
        text.push_str(&format!(
            "SCRAM credential configs for user-principal '{user}' are {}\n",
            written.join(", ")
        ));
        let mechanisms = infos
            .iter()
            .map(|info| (info.mechanism.to_owned(), json!(info.iterations)));
        json.push(json!({
            "entity": format!("user {user}"),
            "scramIterations": Value::Object(mechanisms.collect()),
        }));
    }
    Ok((text, json))
}

/// Sets the credentials in `added` (`SCRAM-SHA-256=[password=…]`) and deletes the mechanisms in
/// `deleted`.
pub(super) async fn alter(
    session: &Session,
    user: &str,
    added: &[String],
    deleted: &[String],
) -> Done {
    let user = || user.to_owned();
    let mut alterations = Vec::new();
    for mechanism in deleted {
        alterations.push(Alteration::Deletion {
            user: user(),
            mechanism: mechanism.trim().to_owned(),
        });
    }
    for text in added {
        for (mechanism, written) in credentials(text)? {
            alterations.push(Alteration::Upsertion {
                user: user(),
                mechanism,
                password: written.password,
                iterations: written.iterations.unsigned_abs(),
            });
        }
    }
    if alterations.is_empty() {
        return Err("nothing to change; add --add-config 'SCRAM-SHA-256=[password=SECRET]' or --delete-config SCRAM-SHA-256".into());
    }
    let altered = session.admin.alter_user_scram_credentials(alterations);
    for (user, altered) in altered.await? {
        altered?;
        let line = format!("Completed updating config for user {user}.");
        session.print_result(
            &line,
            &json!({"updated": format!("user-principal '{user}'")}),
        );
    }
    Ok(())
}

/// Parses a comma-separated list of `MECHANISM=[…]` credentials.
pub(super) fn credentials(mut text: &str) -> Result<Vec<(String, WrittenCredential)>, String> {
    const INVALID: &str = "invalid SCRAM credential: expected SCRAM-SHA-256=[password=SECRET]";
    let mut found = Vec::new();
    while !text.trim().is_empty() {
        let (mechanism, rest) = text.split_once("=[").ok_or(INVALID)?;
        let end = rest
            .find("],")
            .or_else(|| rest.trim_end().strip_suffix(']').map(str::len));
        let (inner, rest) = rest.split_at(end.ok_or(INVALID)?);
        let rest = rest.strip_prefix(']').ok_or(INVALID)?;
        let written = WrittenCredential::read(inner)?;
        found.push((mechanism.trim().to_owned(), written));
        text = rest.trim_start().trim_start_matches(',');
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_parsed_and_errors_hide_the_password() {
        let text =
            "SCRAM-SHA-256=[password=a]b], SCRAM-SHA-512=[iterations=8192,password=\"x,y\"] ";
        let found = credentials(text).unwrap();
        let found: Vec<_> = found
            .iter()
            .map(|(name, item)| (&**name, &*item.password))
            .collect();
        assert_eq!(found, [("SCRAM-SHA-256", "a]b"), ("SCRAM-SHA-512", "x,y")]);
        for invalid in [
            "SCRAM-SHA-256",
            "SCRAM-SHA-256=[",
            "SCRAM-SHA-256=[password=secret",
            "SCRAM-SHA-256=[password=secreté",
        ] {
            assert!(!credentials(invalid).unwrap_err().contains("secret"));
        }
    }
}
