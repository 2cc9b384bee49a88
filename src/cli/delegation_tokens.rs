//! `milena delegation-tokens`, the equivalent of `kafka-delegation-tokens.sh`. Times are printed in
//! UTC.

use std::process::ExitCode;
use std::time::Duration;

use chrono::DateTime;
use clap::Args;
use serde_json::json;

use super::session::{self, Done, Session, SessionArguments};
use super::table::{NOTHING, Table};
use milena_client::DelegationToken;
use milena_security::Principal;
use milena_wire::model::Timestamp;

/// The arguments of `milena delegation-tokens`.
#[derive(Debug, Args)]
#[command(allow_negative_numbers = true)]
pub(super) struct TokensArguments {
    /// Create a token
    #[arg(long, group = "action")]
    create: bool,
    /// Renew a token, extending its expiry time
    #[arg(long, group = "action", requires = "hmac")]
    renew: bool,
    /// Expire a token
    #[arg(long, group = "action", requires = "hmac")]
    expire: bool,
    /// List the tokens that you are authorized to describe (default)
    #[arg(long, group = "action")]
    describe: bool,
    /// Owner of the token, such as User:alice (repeatable with --describe)
    #[arg(long, value_name = "PRINCIPAL")]
    owner_principal: Vec<Principal>,
    /// With --create, an additional principal that may renew the token (repeatable)
    #[arg(long, value_name = "PRINCIPAL")]
    renewer_principal: Vec<Principal>,
    /// HMAC of the token to renew or expire
    #[arg(long)]
    hmac: Option<String>,
    /// With --create, the maximum lifetime in milliseconds; -1 uses the brokers' maximum
    #[arg(long, value_name = "MS", default_value_t = -1, value_parser = crate::typed_values::milliseconds::<i64>)]
    max_life_time_period: i64,
    /// With --renew, the renewal period in milliseconds; -1 uses the brokers' maximum
    #[arg(long, value_name = "MS", default_value_t = -1, value_parser = crate::typed_values::milliseconds::<i64>)]
    renew_time_period: i64,
    /// With --expire, the delay in milliseconds; -1 expires the token immediately
    #[arg(long, value_name = "MS", default_value_t = -1, value_parser = crate::typed_values::milliseconds::<i64>)]
    expiry_time_period: i64,
    #[command(flatten)]
    session: SessionArguments,
}

/// Runs `milena delegation-tokens`.
pub(super) fn run(arguments: &TokensArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let admin = &session.admin;
        let hmac = arguments.hmac.as_deref().unwrap_or_default();
        if arguments.create {
            create(session, arguments).await?;
        } else if arguments.renew {
            let renewed = admin.renew_delegation_token(hmac, period(arguments.renew_time_period));
            print_expiry(session, "renew", renewed.await?);
        } else if arguments.expire {
            session.name_cluster();
            let expired = admin.expire_delegation_token(hmac, period(arguments.expiry_time_period));
            print_expiry(session, "expire", expired.await?);
        } else {
            let owners = arguments.owner_principal.clone();
            let tokens = admin.describe_delegation_tokens(owners).await?;
            let title = format!("Total number of tokens : {}", tokens.len());
            show(session, &title, tokens);
        }
        Ok(())
    })
}

async fn create(session: &Session, arguments: &TokensArguments) -> Done {
    let owner = match &arguments.owner_principal[..] {
        [_, _, ..] => return Err("--create accepts only one --owner-principal".into()),
        owner => owner.first().cloned(),
    };
    let renewers = arguments.renewer_principal.clone();
    let lifetime = period(arguments.max_life_time_period);
    let token = session
        .admin
        .create_delegation_token(owner, renewers, lifetime)
        .await?;
    let title = format!("Created delegation token with tokenId : {}", token.id);
    show(session, &title, vec![token]);
    Ok(())
}

fn period(milliseconds: i64) -> Option<Duration> {
    milliseconds.try_into().ok().map(Duration::from_millis)
}

fn date(time: Timestamp) -> String {
    let time = DateTime::from_timestamp_millis(time.0);
    time.map_or(NOTHING.to_owned(), |time| {
        time.format("%Y-%m-%dT%H:%M").to_string()
    })
}

fn print_expiry(session: &Session, action: &str, expires: Timestamp) {
    let expires = date(expires);
    let line = format!("Completed {action} operation. New expiry date : {expires}");
    session.print_result(&line, &json!({ "EXPIRYDATE": expires }));
}

/// Prints tokens as a table. It is never truncated to the terminal width, because that would cut
/// off the HMAC.
fn show(session: &Session, title: &str, tokens: Vec<DelegationToken>) {
    let columns = [
        "TOKENID",
        "HMAC",
        "OWNER",
        "REQUESTER",
        "RENEWERS",
        "ISSUEDATE",
        "EXPIRYDATE",
        "MAXDATE",
    ];
    let mut table = Table::new(&columns.map(|name| (name, 15)));
    for token in tokens {
        let renewers: Vec<String> = token.renewers.iter().map(ToString::to_string).collect();
        table.row([
            token.id,
            token.hmac,
            token.owner.to_string(),
            token.requester.to_string(),
            format!("[{}]", renewers.join(", ")),
            date(token.issued),
            date(token.expires),
            date(token.ends),
        ]);
    }
    let text = format!("{title}\n{}", table.text(None));
    session.print_result(text.trim_end(), &table.json(&[]));
}
