//! The HTTP routes through which a test controls `milena --ephemeral`. docs/guides/test-broker.md
//! lists them.
//!
//! Parameters are in the query string, and responses are JSON. A route responds once its change has
//! taken effect. Invariant: the routes are served on loopback only, and never to a web page.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::Mutex;

use milena_net::LocalBoxFuture;
use milena_net::http::{self, Body, Request, Response, Site, StatusCode, header};
use milena_server::broker::EmbeddedCluster;
use milena_server::testing::{self, Faults, RequestFailure};
use milena_toolkit::units::in_base_unit;
use milena_wire::CollectTree as _;
use milena_wire::model::{ErrorCode, validate_topic_name};

const ROUTES: &str = "GET /, GET /leader, POST /topics, POST /nodes/ID/{kill,stop,start,isolate,reconnect}, POST /delay, POST /fail and POST /reset";

/// The status and the message of a rejected request.
struct Rejection(StatusCode, String);

fn invalid(message: impl ToString) -> Rejection {
    Rejection(StatusCode::BAD_REQUEST, message.to_string())
}

fn conflict(message: impl ToString) -> Rejection {
    Rejection(StatusCode::CONFLICT, message.to_string())
}

/// The parameters of a request.
struct Query(BTreeMap<String, String>);

impl Query {
    /// Rejects the parameters that a route does not know, so that a typo cannot go unnoticed.
    fn allow(&self, names: &[&str]) -> Result<(), Rejection> {
        match self.0.keys().find(|name| !names.contains(&name.as_str())) {
            Some(name) => Err(invalid(format!(
                "unknown parameter {name:?}; this route takes {names:?}"
            ))),
            None => Ok(()),
        }
    }

    fn optional<T: FromStr>(&self, name: &str) -> Result<Option<T>, Rejection> {
        let parse = |text: &String| {
            text.parse()
                .map_err(|_| invalid(format!("{text:?} is not a valid value of {name}")))
        };
        self.0.get(name).map(parse).transpose()
    }

    fn required<T: FromStr>(&self, name: &str) -> Result<T, Rejection> {
        self.optional(name)?
            .ok_or_else(|| invalid(format!("the parameter {name} is missing")))
    }
}

/// The nodes of an ephemeral cluster, and their faults.
pub(super) struct Control {
    cluster: Mutex<EmbeddedCluster>,
    /// The client address of each node, in the order of their ids.
    addresses: Vec<String>,
    faults: Faults,
    address: SocketAddr,
}

impl Control {
    pub(super) fn new(cluster: EmbeddedCluster, faults: Faults, address: SocketAddr) -> Control {
        let addresses = cluster.bootstrap_servers().split(',');
        Control {
            addresses: addresses.map(str::to_owned).collect(),
            cluster: Mutex::new(cluster),
            faults,
            address,
        }
    }

    /// Returns the addresses and the current state.
    pub(super) async fn describe(&self) -> Value {
        let cluster = self.cluster.lock().await;
        let nodes = (1..).zip(&self.addresses).map(|(id, address)| {
            let node = json!({
                "id": id,
                "address": address,
                "running": cluster.broker(id).is_some(),
                "isolated": self.faults.is_isolated(id),
            });
            with_urls(node, &cluster, id..=id)
        });
        let state = json!({
            "bootstrap_servers": cluster.bootstrap_servers(),
            "control_url": format!("http://{}", self.address),
            "nodes": nodes.collect::<Vec<_>>(),
            "pending_failures": self.faults.pending_failures(),
        });
        with_urls(state, &cluster, (1..).take(self.addresses.len()))
    }

    async fn route(&self, request: &Request) -> Result<Value, Rejection> {
        let headers = request.headers();
        let host = headers
            .get(header::HOST)
            .and_then(|host| host.to_str().ok());
        let name = host.map(|host| host.split(':').next().unwrap_or(host));
        if headers.contains_key(header::ORIGIN)
            || !matches!(name, None | Some("127.0.0.1" | "localhost"))
        {
            let message = "requests from web pages are not served; connect to 127.0.0.1";
            return Err(Rejection(StatusCode::FORBIDDEN, message.to_owned()));
        }
        let query = request.uri().query().unwrap_or_default().as_bytes();
        let form = form_urlencoded::parse(request.body());
        let query = form_urlencoded::parse(query).chain(form);
        let query = Query(
            query
                .map(|(name, value)| (name.into(), value.into()))
                .collect_tree(),
        );
        let path: Vec<&str> = request.uri().path().split('/').skip(1).collect();
        match (request.method().as_str(), &path[..]) {
            ("GET", [""]) => {}
            ("GET", ["leader"]) => return self.leader(&query).await,
            ("POST", ["topics"]) => self.create_topic(&query).await?,
            ("POST", ["nodes", id, action]) => self.change_node(id, action, &query).await?,
            ("POST", ["delay"]) => self.delay(&query)?,
            ("POST", ["fail"]) => self.fail(&query)?,
            ("POST", ["reset"]) => {
                self.faults.clear();
                let mut cluster = self.cluster.lock().await;
                cluster.start_all().await.map_err(conflict)?;
            }
            _ => return Err(no_route()),
        }
        Ok(self.describe().await)
    }

    fn node(&self, id: &str) -> Result<i32, Rejection> {
        let count = self.addresses.len();
        (1..)
            .take(count)
            .find(|known: &i32| known.to_string() == id)
            .ok_or_else(|| invalid(format!("there is no node {id:?}; the ids are 1 to {count}")))
    }

    fn optional_node(&self, query: &Query) -> Result<Option<i32>, Rejection> {
        query.0.get("node").map(|id| self.node(id)).transpose()
    }

    async fn leader(&self, query: &Query) -> Result<Value, Rejection> {
        query.allow(&["topic", "partition"])?;
        let topic: String = query.required("topic")?;
        let partition = query.optional("partition")?.unwrap_or(0);
        let cluster = self.cluster.lock().await;
        let leader = testing::leader(&cluster, &topic, partition).ok_or_else(|| {
            let message = format!("no running node knows partition {partition} of {topic:?}");
            Rejection(StatusCode::NOT_FOUND, message)
        })?;
        Ok(json!({ "leader": Some(leader).filter(|id| *id >= 0) }))
    }

    async fn create_topic(&self, query: &Query) -> Result<(), Rejection> {
        let settings = query
            .0
            .iter()
            .filter(|(key, _)| key.contains('.') || *key == "preallocate");
        let settings =
            settings.map(|(key, value)| Ok((&**key, in_base_unit(key, value).map_err(invalid)?)));
        let settings: Vec<(&str, String)> = settings.collect::<Result<_, _>>()?;
        let settings = Vec::from_iter(settings.iter().map(|(key, value)| (*key, &**value)));
        let keys = settings.iter().map(|(key, _)| *key);
        query.allow(&Vec::from_iter(
            ["name", "partitions"].into_iter().chain(keys),
        ))?;
        let name: String = query.required("name")?;
        let partitions = query.optional("partitions")?.unwrap_or(1);
        let cluster = self.cluster.lock().await;
        let reachable = testing::reachable(&cluster, &self.faults);
        let broker = reachable
            .first()
            .ok_or_else(|| conflict("no node is reachable"))?;
        let created = broker.create_topic(&name, partitions, &settings).await;
        created.map_err(invalid)?;
        while reachable
            .iter()
            .any(|other| other.image().topic(&name).is_none())
        {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    async fn change_node(&self, id: &str, action: &str, query: &Query) -> Result<(), Rejection> {
        query.allow(&[])?;
        let id = self.node(id)?;
        match action {
            "isolate" => self.faults.isolate(id),
            "reconnect" => self.faults.reconnect(id),
            "kill" => self.cluster.lock().await.kill_broker(id).await,
            "stop" => {
                let mut cluster = self.cluster.lock().await;
                cluster.stop_broker(id).await.map_err(conflict)?;
            }
            "start" => self.start_node(id).await?,
            _ => return Err(no_route()),
        }
        Ok(())
    }

    /// A node finishes starting only if it reaches a majority, so that is checked first.
    async fn start_node(&self, id: i32) -> Result<(), Rejection> {
        let mut cluster = self.cluster.lock().await;
        let count = self.addresses.len();
        let reachable = testing::reachable(&cluster, &self.faults).len() + 1;
        if cluster.broker(id).is_none() && (self.faults.is_isolated(id) || reachable <= count / 2) {
            return Err(conflict(format!(
                "node {id} cannot start while it is isolated or most nodes are down; POST /reset starts all nodes"
            )));
        }
        cluster.start_broker(id).await.map_err(conflict)
    }

    fn delay(&self, query: &Query) -> Result<(), Rejection> {
        query.allow(&["ms", "node"])?;
        let delay = Duration::from_millis(query.required::<u32>("ms")?.into());
        match self.optional_node(query)? {
            Some(node) => self.faults.delay_responses_of(node, delay),
            None => self.faults.delay_responses(delay),
        }
        Ok(())
    }

    fn fail(&self, query: &Query) -> Result<(), Rejection> {
        query.allow(&["request", "error", "count", "node", "topic", "applied"])?;
        let request: String = query.required("request")?;
        let error = error_code(&query.required::<String>("error")?)?;
        let count = query.optional("count")?.unwrap_or(1);
        let mut failure = RequestFailure::new(&request, error).times(count);
        if let Some(node) = self.optional_node(query)? {
            failure = failure.on_node(node);
        }
        if let Some(topic) = query.0.get("topic") {
            validate_topic_name(topic).map_err(invalid)?;
            failure = failure.on_topic(topic);
        }
        if query.optional("applied")?.unwrap_or(false) {
            failure = failure.after_applying();
        }
        self.faults.fail(failure).map_err(invalid)
    }
}

/// Adds the first console, registry and HTTP API that these nodes serve.
fn with_urls(
    mut object: Value,
    cluster: &EmbeddedCluster,
    mut ids: impl Iterator<Item = i32> + Clone,
) -> Value {
    if let Some(url) = ids.clone().find_map(|id| cluster.console_url(id)) {
        object["console_url"] = url.into();
    }
    if let Some(url) = ids.clone().find_map(|id| cluster.http_api_url(id)) {
        object["http_api_url"] = url.into();
    }
    if let Some(url) = ids.find_map(|id| cluster.registry_url(id)) {
        object["registry_url"] = url.into();
    }
    object
}

fn no_route() -> Rejection {
    Rejection(StatusCode::NOT_FOUND, format!("the routes are {ROUTES}"))
}

/// Parses an error's number, or its name in Kafka's protocol.
fn error_code(text: &str) -> Result<ErrorCode, Rejection> {
    let name = text.replace('_', "");
    let matches = |code: &ErrorCode| {
        code.code().to_string() == text || format!("{code:?}").eq_ignore_ascii_case(&name)
    };
    ErrorCode::ALL.iter().copied().find(matches).ok_or_else(|| {
        invalid(format!(
            "{text:?} is not an error; use a number or a name from Kafka's protocol, such as NOT_LEADER_OR_FOLLOWER"
        ))
    })
}

impl Site for Control {
    fn respond(&self, request: Request, _: IpAddr) -> LocalBoxFuture<'_, Response> {
        Box::pin(async move {
            let (status, body) = match self.route(&request).await {
                Ok(body) => (StatusCode::OK, body),
                Err(Rejection(status, message)) => (status, json!({ "error": message })),
            };
            let body = Body::Full(format!("{body}\n").into());
            http::response(status, "application/json", body)
        })
    }
}
