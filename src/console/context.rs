//! The state of one request, and the clients that are kept between requests.

use std::cell::RefCell;
use std::rc::Rc;

use crate::State;
use crate::error::{PageError, Result, single};
use crate::host::{Caller, TopicSummary};
use crate::params::Params;
use crate::registry::Schemas;
use milena_client::{Admin, Client, TopicDescription};
use milena_security::acl::{AclOperation, CLUSTER_NAME, ResourceType};
use milena_wire::model::{Timestamp, validate_topic_name};

const CLIENTS_MAX: usize = 32;
const CLIENT_IDLE_MS: i64 = 120_000;

/// A request of an identified caller.
pub(crate) struct Context {
    pub(crate) state: Rc<State>,
    pub(crate) caller: Caller,
    /// The session id, if the caller has signed in.
    pub(crate) session: Option<String>,
    pub(crate) path: String,
    pub(crate) params: Params,
    /// The fields that the handler has added to the audit line.
    pub(crate) audited: RefCell<Vec<(&'static str, String)>>,
    pub(crate) schemas: Schemas,
}

impl Context {
    /// Returns a context with the same caller and without parameters, for work that outlasts the
    /// request.
    pub(crate) fn detached(&self) -> Context {
        Context {
            state: Rc::clone(&self.state),
            caller: self.caller.clone(),
            session: self.session.clone(),
            path: self.path.clone(),
            params: Params::default(),
            audited: RefCell::default(),
            schemas: Default::default(),
        }
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.state.host.now()
    }

    /// Adds a field to the audit line. It replaces a parameter of the same name.
    pub(crate) fn audit(&self, name: &'static str, value: impl ToString) {
        self.audited.borrow_mut().push((name, value.to_string()));
    }

    pub(crate) fn client(&self) -> Result<Client> {
        Ok(self.clients()?.0)
    }

    pub(crate) fn admin(&self) -> Result<Admin> {
        Ok(self.clients()?.1)
    }

    fn clients(&self) -> Result<(Client, Admin)> {
        let cache = &mut self.state.clients.borrow_mut().0;
        let mut entry = match cache.iter().position(|entry| entry.caller == self.caller) {
            Some(index) => cache.remove(index),
            None => {
                let client = self.state.host.client(&self.caller)?;
                CachedClient {
                    caller: self.caller.clone(),
                    admin: client.admin()?,
                    client,
                    last_used: self.now(),
                }
            }
        };
        entry.last_used = self.now();
        let clients = (entry.client.clone(), entry.admin.clone());
        cache.insert(0, entry);
        cache.truncate(CLIENTS_MAX);
        Ok(clients)
    }

    pub(crate) fn permits(
        &self,
        operation: AclOperation,
        resource: ResourceType,
        name: &str,
    ) -> bool {
        self.state
            .host
            .permits(&self.caller, operation, resource, name)
    }

    pub(crate) fn sees_topic(&self, name: &str) -> bool {
        self.permits(AclOperation::Describe, ResourceType::Topic, name)
    }

    pub(crate) fn sees_cluster(&self) -> bool {
        self.permits(AclOperation::Describe, ResourceType::Cluster, CLUSTER_NAME)
    }

    pub(crate) fn is_writable(&self) -> bool {
        !self.state.settings.is_read_only
    }

    /// Whether to show the button for a change. The broker authorizes the change itself.
    pub(crate) fn offers(
        &self,
        operation: AclOperation,
        resource: ResourceType,
        name: &str,
    ) -> bool {
        self.is_writable() && self.permits(operation, resource, name)
    }

    pub(crate) fn offers_on_cluster(&self, operation: AclOperation) -> bool {
        self.offers(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Returns the topics that the caller may describe, sorted by name.
    pub(crate) fn visible_topics(&self) -> Vec<TopicSummary> {
        let mut topics = self.state.host.topics();
        topics.retain(|topic| self.sees_topic(&topic.name));
        topics.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        topics
    }

    /// Describes the topic in the `topic` parameter.
    pub(crate) async fn topic(&self) -> Result<TopicDescription> {
        self.describe_topic(self.params.required("topic")?).await
    }

    pub(crate) async fn describe_topic(&self, name: &str) -> Result<TopicDescription> {
        validate_topic_name(name).map_err(|error| PageError::invalid(error.to_string()))?;
        single(self.admin()?.describe_topics(vec![name.to_owned()]).await?)
    }

    /// Whether the caller is still signed in. Long responses check this repeatedly.
    pub(crate) fn is_session_valid(&self) -> bool {
        self.session.as_deref().is_none_or(|id| {
            let sessions = self.state.sessions.borrow();
            let login = sessions.get(id, self.now());
            login.is_some_and(|login| self.state.host.is_current(login))
        })
    }

    /// Returns a link to the current page with changed parameters.
    pub(crate) fn link_with(&self, changes: &[(&str, &str)]) -> String {
        self.params.link_with(&self.path, changes)
    }
}

/// The clients of recent callers, most recently used first.
#[derive(Default)]
pub(crate) struct ClientCache(Vec<CachedClient>);

struct CachedClient {
    caller: Caller,
    client: Client,
    admin: Admin,
    last_used: Timestamp,
}

impl ClientCache {
    pub(crate) fn expire(&mut self, now: Timestamp) {
        self.0
            .retain(|entry| now.0 - entry.last_used.0 < CLIENT_IDLE_MS);
    }
}
