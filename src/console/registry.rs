//! Reaches the schema registry with the caller's rights, and decodes and encodes records with it.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};

use crate::context::Context;
use crate::displayed::Content;
use crate::error::{PageError, Result};
use crate::params::link;
pub(crate) use milena_client::registry_transports::BrokerTransport;
use milena_registry::client::{Client, Decoded, Decoder, Error};
use milena_wire::record::ConsumerRecord;
use milena_wire::record::schema_id::{Part, SchemaId};

/// The memory for parsed schemas.
pub(crate) const CACHE_BYTES_MAX: usize = 16 << 20;
/// How long the produce form waits to learn whether its topic has a schema.
const SUBJECT_TIMEOUT: Duration = Duration::from_secs(3);
const TOO_SLOW: &str =
    "the schema registry or the decoding is too slow for this page; select one partition or record";

impl From<Error> for PageError {
    fn from(error: Error) -> PageError {
        let kind = match (&error, error.status()) {
            (Error::UnknownOutcome(_), _) => PageError::UnknownOutcome,
            (_, None) => PageError::Unavailable,
            (_, Some(403)) => PageError::Denied,
            (_, Some(404)) => PageError::NotFound,
            _ => PageError::Invalid,
        };
        kind(error.to_string())
    }
}

pub(crate) fn client(cx: &Context) -> Result<Client<BrokerTransport>> {
    if !cx.state.settings.has_registry {
        let message = "The schema registry is off. Start the brokers with --registry, or with milena.registry.enable=true.";
        return Err(PageError::NotFound(message.to_owned()));
    }
    Ok(Client(BrokerTransport(cx.admin()?)))
}

/// The schemas that one request has looked up.
#[derive(Default)]
pub(crate) struct Schemas {
    decoder: OnceCell<Option<Decoder<BrokerTransport>>>,
    /// After one failure, the other records of the request do not wait for the registry.
    outage: RefCell<Option<Error>>,
    deadline: Cell<Option<Instant>>,
}

impl Schemas {
    /// Returns `None` if the part has no schema id.
    pub(crate) async fn decode(
        &self,
        cx: &Context,
        record: &ConsumerRecord,
        part: Part,
    ) -> Option<Content> {
        let stored = part.select(&record.key, &record.value);
        SchemaId::split(
            record.header(part.id_header()).map(|it| &**it),
            stored.as_ref()?,
        )?;
        let create = || Some(Decoder::new(client(cx).ok()?, Rc::clone(&cx.state.codecs)));
        let decoder = self.decoder.get_or_init(create).as_ref()?;
        // A record can take long, and all requests share this thread.
        tokio::task::yield_now().await;
        let outage = self.outage.borrow().clone();
        let decoding = Box::pin(decoder.decode(record, part));
        let too_slow = || Err(Error::Unavailable(TOO_SLOW.to_owned()));
        let result = match (outage, self.deadline.get()) {
            (Some(error), _) => Err(error),
            (None, None) => decoding.await,
            (None, Some(deadline)) if deadline <= Instant::now() => too_slow(),
            (None, Some(deadline)) => timeout_at(deadline, decoding)
                .await
                .unwrap_or_else(|_| too_slow()),
        };
        let mut content = Content::from(stored.clone());
        match result.transpose()? {
            Ok(Decoded { id, kind, json }) => {
                let target = link(
                    "/schema",
                    &[
                        ("id", &id.to_string()),
                        ("subject", &part.subject(&record.topic)),
                    ],
                );
                content.schema = kind.map(|kind| (kind.name(), target));
                content.is_decoded = json.is_ok();
                match json {
                    Ok(json) => content.bytes = Some(json.into()),
                    Err(reason) => content.problem = Some(reason),
                }
            }
            Err(error) => {
                content.problem = Some(error.to_string());
                self.outage.replace(Some(error));
            }
        }
        Some(content)
    }

    /// After the deadline, records stay undecoded, as during an outage.
    pub(crate) fn set_deadline(&self, deadline: Option<Instant>) {
        self.deadline.set(deadline);
    }

    /// Fails if a record was not decoded because of an outage.
    pub(crate) fn check_available(&self) -> Result<()> {
        self.outage.borrow().as_ref().map_or(Ok(()), |error| {
            Err(PageError::Unavailable(format!(
                "Records cannot be searched without their schemas: {error}"
            )))
        })
    }

    pub(crate) fn forget_failures(&self) {
        self.outage.take();
        if let Some(Some(decoder)) = self.decoder.get() {
            decoder.forget_failures();
        }
    }
}

pub(crate) async fn has_subject(cx: &Context, subject: &str) -> bool {
    match client(cx) {
        Ok(client) => matches!(
            timeout(SUBJECT_TIMEOUT, client.versions(subject, false)).await,
            Ok(Ok(_))
        ),
        Err(_) => false,
    }
}

/// Returns the JSON of a part with its subject, version and message, if the form can encode it again.
pub(crate) async fn editable(
    cx: &Context,
    record: &ConsumerRecord,
    part: Part,
) -> Option<(String, [String; 3])> {
    let decoder = Decoder::new(client(cx).ok()?, Rc::clone(&cx.state.codecs));
    let found = timeout(SUBJECT_TIMEOUT, Box::pin(decoder.editable(record, part)))
        .await
        .ok()??;
    Some((
        found.json,
        [
            found.subject,
            found.version.to_string(),
            found.message.unwrap_or_default(),
        ],
    ))
}

/// Encodes a part with the schema that the produce form selects.
pub(crate) async fn encode(cx: &Context, topic: &str, part: Part, json: &[u8]) -> Result<Vec<u8>> {
    let name = part.name();
    let text =
        |field| Some(cx.params.get(&format!("{name}-{field}")).trim()).filter(|it| !it.is_empty());
    let subject = text("subject").map_or_else(|| part.subject(topic), str::to_owned);
    let version = cx.params.optional_number(&format!("{name}-version"))?;
    let encoder = client(cx)?
        .encoder(&subject, version, text("message"))
        .await?;
    encoder.encode(json).map_err(|error| {
        PageError::invalid(format!(
            "The {name} does not match the schema of {subject}: {error}."
        ))
    })
}
