//! A client of Iceberg's REST catalog API. Invariant: no message contains a token or a credential.

use std::cell::{OnceCell, RefCell};

use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use super::Loaded;
use crate::error::{Result, TableError, unreadable};
use crate::metadata::{Metadata, Update};
use milena_net::http_client::HttpClient;
use milena_wire::model::shown;

pub(crate) struct RestCatalog {
    http: HttpClient,
    uri: String,
    /// The name of the warehouse in the catalog.
    warehouse: Option<String>,
    pub(super) namespace: String,
    /// The URL and the form that yield a new token.
    login: Option<(String, String)>,
    token: RefCell<Option<String>>,
    /// The part of each path that the server's configuration adds.
    prefix: OnceCell<String>,
}

fn encoded(text: &str) -> String {
    String::from_iter(form_urlencoded::byte_serialize(text.as_bytes())).replace('+', "%20")
}

/// A server may quote the token that it rejects.
fn hide(token: &str, body: &mut Value) {
    if let Some(Value::String(message)) = body.pointer_mut("/error/message")
        && !token.is_empty()
    {
        *message = message.replace(token, "[hidden]");
    }
}

impl RestCatalog {
    /// The settings have the names of Iceberg's clients, apart from `namespace`.
    pub(crate) fn new(
        http: HttpClient,
        uri: &str,
        setting: &dyn Fn(&str) -> Option<String>,
    ) -> RestCatalog {
        let uri = uri.trim_end_matches('/').to_owned();
        let login = setting("credential").map(|credential| {
            let (id, secret) = credential.split_once(':').unwrap_or(("", &credential));
            let scope = setting("scope").unwrap_or("catalog".to_owned());
            let pairs = [
                ("grant_type", "client_credentials"),
                ("client_id", id),
                ("client_secret", secret),
                ("scope", &scope),
            ];
            let mut form = form_urlencoded::Serializer::new(String::new());
            form.extend_pairs(pairs.into_iter().filter(|(_, value)| !value.is_empty()));
            (
                setting("oauth2-server-uri").unwrap_or(format!("{uri}/v1/oauth/tokens")),
                form.finish(),
            )
        });
        RestCatalog {
            http,
            uri,
            warehouse: setting("warehouse"),
            namespace: setting("namespace").unwrap_or("kafka".to_owned()),
            login,
            token: RefCell::new(setting("token")),
            prefix: OnceCell::new(),
        }
    }

    async fn log_in(&self, (url, form): &(String, String)) -> Result<()> {
        let failed = |reason: String| {
            TableError::Unavailable(format!("the login to the catalog has failed: {reason}"))
        };
        let response = self
            .http
            .post_form(url, None, form.clone())
            .await
            .map_err(|error| failed(error.to_string()))?;
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let token = body["access_token"]
            .as_str()
            .ok_or_else(|| failed(format!("status {}", response.status())))?;
        self.token.replace(Some(token.to_owned()));
        Ok(())
    }

    /// Sends a request, and repeats it with a new token if the server rejects the old one.
    async fn send(&self, path: &str, body: Option<&Value>) -> Result<(StatusCode, Value)> {
        let url = format!("{}/v1/{path}", self.uri);
        let mut login = self.login.as_ref();
        if self.token.borrow().is_none()
            && let Some(login) = login.take()
        {
            self.log_in(login).await?;
        }
        loop {
            // Another table may replace it before the response arrives.
            let token = self.token.borrow().clone();
            let authorization = token.as_ref().map(|token| format!("Bearer {token}"));
            let method = if body.is_some() {
                Method::POST
            } else {
                Method::GET
            };
            let response = self
                .http
                .call(
                    method,
                    &url,
                    authorization,
                    body.map(Value::to_string).unwrap_or_default(),
                )
                .await;
            let response = response.map_err(|error| {
                TableError::Unavailable(format!("the catalog has failed: {error}"))
            })?;
            match (response.status().as_u16(), login.take()) {
                (401 | 419, Some(login)) => self.log_in(login).await?,
                _ => {
                    let mut body = serde_json::from_slice(response.body()).unwrap_or_default();
                    hide(token.as_deref().unwrap_or_default(), &mut body);
                    return Ok((response.status(), body));
                }
            }
        }
    }

    /// Returns `None` for the status `expected`.
    async fn call(
        &self,
        path: &str,
        body: Option<&Value>,
        expected: StatusCode,
    ) -> Result<Option<Value>> {
        let (status, body) = self.send(path, body).await?;
        let reason = body["error"]["message"].as_str().unwrap_or_default();
        let reason = shown(reason).up_to(300);
        let message = format!("the catalog has responded with status {status}: {reason}");
        match status.as_u16() {
            200..300 => Ok(Some(body)),
            _ if status == expected => Ok(None),
            400 | 405 | 406 | 422 => Err(TableError::Invalid(message)),
            _ => Err(TableError::Unavailable(message)),
        }
    }

    async fn namespaces(&self) -> Result<String> {
        if let Some(prefix) = self.prefix.get() {
            return Ok(format!("{prefix}namespaces"));
        }
        let query = self
            .warehouse
            .as_ref()
            .map(|name| format!("?warehouse={}", encoded(name)));
        let config = self
            .call(
                &format!("config{}", query.unwrap_or_default()),
                None,
                StatusCode::NOT_FOUND,
            )
            .await?;
        let config = config.ok_or_else(|| {
            TableError::Invalid(
                "the catalog has no such warehouse, or its `uri` is wrong".to_owned(),
            )
        })?;
        let prefix = ["overrides", "defaults"]
            .iter()
            .find_map(|layer| config[layer]["prefix"].as_str());
        let prefix = self.prefix.get_or_init(|| {
            prefix
                .map(|prefix| format!("{prefix}/"))
                .unwrap_or_default()
        });
        Ok(format!("{prefix}namespaces"))
    }

    async fn tables(&self) -> Result<String> {
        Ok(format!(
            "{}/{}/tables",
            self.namespaces().await?,
            encoded(&self.namespace.replace('.', "\u{1f}"))
        ))
    }

    async fn call_for_table(
        &self,
        path: &str,
        body: Option<&Value>,
        expected: StatusCode,
    ) -> Result<Option<Loaded>> {
        let Some(mut response) = self.call(path, body, expected).await? else {
            return Ok(None);
        };
        let metadata = response
            .get_mut("metadata")
            .map(Value::take)
            .unwrap_or_default();
        let metadata = serde_json::from_value(metadata)
            .map_err(|error| unreadable("the catalog's response", error))?;
        Ok(Some(Loaded {
            metadata,
            version: 0,
        }))
    }

    pub(super) async fn load(&self, name: &str) -> Result<Option<Loaded>> {
        self.call_for_table(
            &format!("{}/{}", self.tables().await?, encoded(name)),
            None,
            StatusCode::NOT_FOUND,
        )
        .await
    }

    pub(super) async fn create(&self, name: &str, metadata: &Metadata) -> Result<Option<Loaded>> {
        let tables = self.tables().await?;
        // A principal that may not create namespaces can use one that exists.
        if self
            .call(
                tables.trim_end_matches("/tables"),
                None,
                StatusCode::NOT_FOUND,
            )
            .await?
            .is_none()
        {
            let namespace =
                json!({"namespace": Vec::from_iter(self.namespace.split('.')), "properties": {}});
            self.call(
                &self.namespaces().await?,
                Some(&namespace),
                StatusCode::CONFLICT,
            )
            .await?;
        }
        let mut properties = metadata.properties.clone();
        properties.insert(
            "format-version".to_owned(),
            metadata.format_version.to_string(),
        );
        let request = json!({
            "name": name,
            "location": metadata.location,
            "schema": metadata.schema()?,
            "partition-spec": metadata.partition_specs.first(),
            "properties": properties,
        });
        self.call_for_table(&tables, Some(&request), StatusCode::CONFLICT)
            .await
    }

    pub(super) async fn commit(
        &self,
        name: &str,
        base: &Metadata,
        updates: &[Update],
    ) -> Result<Option<Loaded>> {
        let request = json!({"requirements": base.requirements(), "updates": updates});
        self.call_for_table(
            &format!("{}/{}", self.tables().await?, encoded(name)),
            Some(&request),
            StatusCode::CONFLICT,
        )
        .await
    }
}
