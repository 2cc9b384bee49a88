//! `milena configs --entity-type users`: who logs in by SCRAM.
//!
//! Invariant: a password is read from the arguments, hashed here, and neither printed nor sent.

use serde_json::{Value, json};

use super::session::{Done, Failure, Session};
use milena_client::UserScramCredentialAlteration as Alteration;
use milena_security::sasl::WrittenCredential;

/// By which mechanisms a user logs in, or all of them, as lines and as JSON. Somebody who is known otherwise may
/// have none.
pub(super) async fn describe(
    session: &Session,
    name: Option<&str>,
    is_known: bool,
) -> Result<(String, Vec<Value>), Failure> {
    let names = name.map(str::to_owned).into_iter().collect();
    let users = session.admin.describe_user_scram_credentials(names).await?;
    let (mut text, mut json) = (String::new(), Vec::new());
    for (user, found) in users {
        let infos = match found {
            Ok(infos) => infos,
            Err(_) if is_known => continue,
            Err(error) => {
                session.failed(format!("user {user}"), &error);
                continue;
            }
        };
        let written = infos.iter();
        let written =
            written.map(|info| format!("{}=iterations={}", info.mechanism, info.iterations));
        let written: Vec<String> = written.collect();
        text.push_str(&format!(
            "SCRAM credential configs for user-principal '{user}' are {}\n",
            written.join(", ")
        ));
        let mechanisms = infos.iter();
        let mechanisms = mechanisms.map(|info| (info.mechanism.to_owned(), json!(info.iterations)));
        json.push(json!({
            "entity": format!("user {user}"),
            "scramIterations": Value::Object(mechanisms.collect()),
        }));
    }
    Ok((text, json))
}

/// Sets and deletes a user's passwords: `SCRAM-SHA-256=[password=…]`, and the names of mechanisms.
pub(super) async fn alter(
    session: &Session,
    user: &str,
    added: &[String],
    deleted: &[String],
) -> Done {
    let user = || user.to_owned();
    let mut alterations = Vec::new();
    for mechanism in deleted {
        let (user, mechanism) = (user(), mechanism.trim().to_owned());
        alterations.push(Alteration::Deletion { user, mechanism });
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
        return Err("what is to change? Add --add-config 'SCRAM-SHA-256=[password=SECRET]' or --delete-config SCRAM-SHA-256".into());
    }
    let altered = session.admin.alter_user_scram_credentials(alterations);
    for (user, altered) in altered.await? {
        altered?;
        session.print(&format!("Completed updating config for user {user}.\n"));
    }
    Ok(())
}

/// Mechanisms with what stands in their brackets, with commas in between. The error is a sentence.
pub(super) fn credentials(mut text: &str) -> Result<Vec<(String, WrittenCredential)>, String> {
    const WRONG: &str = "a user's password is written as SCRAM-SHA-256=[password=SECRET]";
    let mut found = Vec::new();
    while !text.trim().is_empty() {
        let (mechanism, rest) = text.split_once("=[").ok_or(WRONG)?;
        let end = rest
            .find("],")
            .or_else(|| rest.trim_end().len().checked_sub(1));
        let (inner, rest) = rest.split_at(end.ok_or(WRONG)?);
        let rest = rest.strip_prefix(']').ok_or(WRONG)?;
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
    fn passwords_stand_in_brackets_behind_their_mechanism() {
        let text =
            "SCRAM-SHA-256=[password=a]b], SCRAM-SHA-512=[iterations=8192,password=\"x,y\"] ";
        let found = credentials(text).unwrap();
        let found: Vec<_> = found
            .iter()
            .map(|(name, one)| (&**name, &*one.password))
            .collect();
        assert_eq!(found, [("SCRAM-SHA-256", "a]b"), ("SCRAM-SHA-512", "x,y")]);
        for wrong in [
            "SCRAM-SHA-256",
            "SCRAM-SHA-256=[",
            "SCRAM-SHA-256=[password=secret",
        ] {
            assert!(!credentials(wrong).unwrap_err().contains("secret"));
        }
    }
}
