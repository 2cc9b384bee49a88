//! The test fixture of the handlers: a gateway with the real controller state machine and
//! configuration keys, and fakes for the rest. Requests are encoded, dispatched and decoded as on a
//! connection.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use log::Level;

use crate::authorization::Authorization;
use crate::connection::Connection;
use crate::data_path::{DataLimits, DataPath};
use crate::dispatch::dispatch;
use crate::fetch_session::FetchSessions;
use crate::gateway::{
    ControllerClient, CoordinatorRequest, Gateway, GroupClient, LogDirClient, LogDirReport,
    Loggers, NoListenerSettings, QuorumClient, StaticConfig, TransactionClient,
};
use crate::throttling::ClientQuotas;
use milena_actors::control_plane::ControllerUnavailable;
use milena_actors::mover::{NotMoved, RequestedDirectory};
use milena_actors::partition::host::PartitionRouter;
use milena_actors::runtime::clock::Clock;
use milena_coordination::group::share::messages::{ShareReply, ShareRequest};
use milena_coordination::messages as group;
use milena_coordination::messages::{GroupError, Summary};
use milena_coordination::transaction::{self, Filter, messages as transaction_messages};
use milena_metadata::controller::{
    BrokerRegistration, Controller, ControllerConfig, Reply, Request,
};
use milena_metadata::{ConfigTables, Endpoint, Image, TopicSettings};
use milena_net::LocalBoxFuture;
use milena_quorum::raft::{ChangeMember, MemberError, QuorumDescription};
use milena_security::{Principal, StandardAuthorizer};
use milena_settings::keys;
use milena_wire::message;
use milena_wire::model::{BrokerId, Timestamp, Uuid};
use milena_wire::protocol::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig,
};
use milena_wire::protocol::messages::{Answer, CreateTopicsRequest, CreateTopicsResponse};
use milena_wire::protocol::{decode_response, encode_request, messages};

/// A controller that commits immediately and counts its requests. It fails them while `unavailable`
/// is set.
pub(crate) struct FakeController {
    machine: RefCell<Controller>,
    image: Arc<ArcSwap<Image>>,
    random: Cell<u8>,
    pub(crate) unavailable: Cell<Option<ControllerUnavailable>>,
    pub(crate) request_count: Cell<usize>,
}

impl FakeController {
    pub(crate) fn plan(&self, request: Request) -> Reply {
        let mut machine = self.machine.borrow_mut();
        let plan = machine.handle(request, &mut || {
            self.random.set(self.random.get() + 1);
            [self.random.get(); 16]
        });
        let mut image = (**self.image.load()).clone();
        for record in &plan.records {
            machine.replay(record);
            image.replay(record);
            image.version += 1;
        }
        self.image.store(Arc::new(image));
        plan.reply
    }
}

impl ControllerClient for FakeController {
    fn send(
        &self,
        request: Request,
        _timeout: Duration,
    ) -> LocalBoxFuture<'_, Result<Reply, ControllerUnavailable>> {
        self.request_count.set(self.request_count.get() + 1);
        let reply = match self.unavailable.get() {
            Some(unavailable) => Err(unavailable),
            None => Ok(self.plan(request)),
        };
        Box::pin(std::future::ready(reply))
    }
}

/// The quorum, log directories and loggers, as set by the test.
#[derive(Default)]
pub(crate) struct FakeNode {
    pub(crate) quorum: RefCell<QuorumDescription>,
    pub(crate) log_dirs: RefCell<Vec<LogDirReport>>,
    pub(crate) levels: RefCell<BTreeMap<String, Option<Level>>>,
}

impl QuorumClient for FakeNode {
    fn status(&self) -> LocalBoxFuture<'_, QuorumDescription> {
        Box::pin(std::future::ready(self.quorum.borrow().clone()))
    }

    fn change(&self, _: ChangeMember) -> LocalBoxFuture<'_, Result<(), MemberError>> {
        Box::pin(std::future::ready(Err(MemberError::Alone)))
    }
}

impl LogDirClient for FakeNode {
    fn log_dirs(&self) -> LocalBoxFuture<'_, Vec<LogDirReport>> {
        Box::pin(std::future::ready(self.log_dirs.borrow().clone()))
    }

    fn move_replicas(
        &self,
        requested: Vec<RequestedDirectory>,
    ) -> LocalBoxFuture<'_, Vec<Result<(), NotMoved>>> {
        let response = |request: RequestedDirectory| match (request.to.to_str(), request.key) {
            (Some("/data"), Some(_)) => Ok(()),
            (Some("/data"), None) => Err(NotMoved::NotHere),
            _ => Err(NotMoved::UnknownDirectory),
        };
        Box::pin(std::future::ready(
            requested.into_iter().map(response).collect(),
        ))
    }
}

impl Loggers for FakeNode {
    fn levels(&self) -> BTreeMap<String, Level> {
        let levels = self.levels.borrow();
        let root = levels.get("root").copied().flatten().unwrap_or(Level::Info);
        levels
            .iter()
            .map(|(name, level)| (name.clone(), level.unwrap_or(root)))
            .collect()
    }

    fn set(&self, logger: &str, level: Option<Level>) {
        self.levels.borrow_mut().insert(logger.to_owned(), level);
    }
}

/// A group coordinator that returns scripted replies and records its requests.
#[derive(Default)]
pub(crate) struct FakeGroups {
    pub(crate) requests: RefCell<Vec<(String, group::Request)>>,
    /// The next replies. If there is none, the reply is `NotCoordinator`, except that changes to
    /// share offsets succeed: their handlers report the errors of topics only then.
    pub(crate) replies: RefCell<VecDeque<group::Reply>>,
    pub(crate) list: RefCell<Option<Result<Vec<Summary>, GroupError>>>,
}

impl FakeGroups {
    fn reply(&self, group: &str, request: group::Request) -> group::Reply {
        let default = match request {
            group::Request::Share(ShareRequest::AlterOffsets(_)) => {
                group::Reply::Share(ShareReply::AlterOffsets)
            }
            group::Request::Share(ShareRequest::DeleteOffsets(ref topics)) => {
                group::Reply::Share(ShareReply::DeleteOffsets(topics.clone()))
            }
            _ => group::Reply::Failed(GroupError::NotCoordinator),
        };
        self.requests.borrow_mut().push((group.to_owned(), request));
        self.replies.borrow_mut().pop_front().unwrap_or(default)
    }
}

impl GroupClient for FakeGroups {
    fn send(&self, group: &str, request: group::Request) -> LocalBoxFuture<'_, group::Reply> {
        Box::pin(std::future::ready(self.reply(group, request)))
    }

    fn send_many(
        &self,
        requests: Vec<(Arc<str>, group::Request)>,
    ) -> LocalBoxFuture<'_, Vec<group::Reply>> {
        let replies = requests
            .into_iter()
            .map(|(group, request)| self.reply(&group, request));
        Box::pin(std::future::ready(replies.collect()))
    }

    fn list(&self) -> LocalBoxFuture<'_, Result<Vec<Summary>, GroupError>> {
        let list = self.list.borrow().clone();
        Box::pin(std::future::ready(list.unwrap_or(Ok(Vec::new()))))
    }

    fn fresh_id(&self) -> Uuid {
        Uuid([9; 16])
    }
}

/// A transaction coordinator without a log: decisions take effect immediately, and all markers
/// count as written.
#[derive(Default)]
pub(crate) struct FakeTransactions {
    ids: RefCell<BTreeMap<Arc<str>, transaction::Transaction>>,
}

impl TransactionClient for FakeTransactions {
    fn send(
        &self,
        id: &str,
        call: CoordinatorRequest,
    ) -> LocalBoxFuture<'static, transaction_messages::Reply> {
        let mut ids = self.ids.borrow_mut();
        let machine = ids.entry(Arc::from(id)).or_default();
        let now = Timestamp(1_000);
        if let transaction_messages::Request::Explain { named } = call.request {
            let reply = match machine.explain(id, now, &[], named) {
                Ok(explanation) => transaction_messages::Reply::Explain {
                    explanation: Box::new(explanation),
                    topics: machine
                        .value()
                        .unwrap()
                        .partitions
                        .keys()
                        .cloned()
                        .collect(),
                },
                Err(error) => transaction_messages::Reply::Failed(error),
            };
            return Box::pin(std::future::ready(reply));
        }
        let reply = loop {
            match machine.decide(&call.request, now, call.fresh) {
                transaction::Decision::Reply(reply) => break reply,
                transaction::Decision::Store(value, reply) => {
                    machine.replay(Some(*value));
                    break reply;
                }
                transaction::Decision::StoreAndRetry(value) => machine.replay(Some(*value)),
                transaction::Decision::RetryWhenComplete => machine.replay(machine.complete(now)),
                transaction::Decision::NeedsProducerId => {
                    break transaction_messages::Reply::NeedsProducerId;
                }
            }
        };
        Box::pin(std::future::ready(reply))
    }

    fn list(
        &self,
        filter: Filter,
    ) -> LocalBoxFuture<
        '_,
        Result<Vec<transaction_messages::Summary>, transaction_messages::TransactionError>,
    > {
        let ids = self.ids.borrow();
        let list = ids
            .iter()
            .filter_map(|(id, it)| filter.summary(id, it, Timestamp(2_000)));
        Box::pin(std::future::ready(Ok(list.collect())))
    }
}

/// A data path without partition hosts, so that every partition is offline.
fn no_partitions(tables: ConfigTables) -> DataPath {
    let limits = DataLimits {
        buffer_bytes_max: 128 << 20,
        request_elements_max: 250_000,
        decompressed_bytes_max: 1 << 20,
        sendfile_bytes_min: 1 << 18,
        fetch_bytes_max: 1 << 20,
        query_timeout: Duration::from_secs(1),
    };
    DataPath::new(
        PartitionRouter::new(Vec::new(), Arc::default()),
        Clock::simulated(Timestamp(0)),
        limits,
        Arc::new(move |image, topic| TopicSettings::resolve(image, &tables, BrokerId(1), topic)),
        FetchSessions::new(10, 100, Default::default()),
        Box::new(|| 1),
    )
}

/// A broker of id 1 with the listeners PLAINTEXT and INSIDE.
pub(crate) struct Fixture {
    pub(crate) gateway: Rc<Gateway>,
    pub(crate) controller: Rc<FakeController>,
    pub(crate) node: Rc<FakeNode>,
    pub(crate) groups: Rc<FakeGroups>,
    pub(crate) connection: Rc<Connection>,
}

fn config_tables(lines: &[(&str, &str)]) -> ConfigTables {
    ConfigTables {
        topic: Arc::new(keys::topic_table()),
        broker: Arc::new(keys::broker_table()),
        broker_dynamic_only: Arc::new(keys::dynamic_only_table()),
        group: Arc::new(keys::group_table()),
        client_metrics: Arc::new(keys::client_metrics_table()),
        static_broker: lines
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect::<milena_metadata::ConfigValues>()
            .into(),
    }
}

impl Fixture {
    pub(crate) fn new() -> Fixture {
        Fixture::with_file(&[])
    }

    /// Creates a broker with these settings in its configuration file.
    pub(crate) fn with_file(lines: &[(&str, &str)]) -> Fixture {
        let tables = config_tables(lines);
        let image = Arc::new(ArcSwap::from_pointee(Image::default()));
        let controller = Rc::new(FakeController {
            machine: RefCell::new(Controller::new(ControllerConfig {
                tables: tables.clone(),
                node: BrokerId(1),
                num_partitions: 1,
                default_replication_factor: 1,
                log_dirs: Vec::new(),
                is_alone: true,
            })),
            image: Arc::clone(&image),
            random: Cell::new(0),
            unavailable: Cell::new(None),
            request_count: Cell::new(0),
        });
        let node = Rc::new(FakeNode::default());
        let groups = Rc::new(FakeGroups::default());
        let gateway = Rc::new(Gateway {
            image,
            data: Rc::new(no_partitions(tables.clone())),
            departed_brokers: Default::default(),
            quotas: Arc::new(ClientQuotas::new(&tables)),
            client_metrics: Arc::new(crate::client_metrics::ClientMetrics::new(
                &tables,
                Clock::simulated(Timestamp(0)),
            )),
            config: Arc::new(StaticConfig::new("cluster".into(), BrokerId(1), tables)),
            authorization: None,
            controller: Rc::clone(&controller) as Rc<dyn ControllerClient>,
            quorum: Rc::clone(&node) as Rc<dyn QuorumClient>,
            changes: None,
            reports: None,
            schema_log: Default::default(),
            registry: None,
            end_offsets: None,
            log_dirs: Rc::clone(&node) as Rc<dyn LogDirClient>,
            groups: Rc::clone(&groups) as Rc<dyn GroupClient>,
            transactions: Rc::new(FakeTransactions::default()),
            share_state: crate::gateway::ShareStateAccess {
                client: milena_actors::share_state::ShareStateClient::in_memory(),
                router: Default::default(),
            },
            shares: crate::gateway::ShareDelivery::new(
                Default::default(),
                (2, 1_000_000),
                Default::default(),
            ),
            loggers: Rc::clone(&node) as Rc<dyn Loggers>,
            listeners: Rc::new(NoListenerSettings),
            warnings: Arc::new(milena_telemetry::warnings::RateLimitedWarnings::new(
                "milena::api",
                Duration::from_secs(1),
            )),
            request_times: crate::table::request_times(&Default::default()),
            records: Default::default(),
            outcomes: Default::default(),
        });
        let fixture = Fixture {
            gateway,
            controller,
            node,
            groups,
            connection: Rc::new(Connection::anonymous("PLAINTEXT", "127.0.0.1")),
        };
        fixture.register(1, &[("PLAINTEXT", 9092), ("INSIDE", 9094)]);
        fixture
    }

    /// Returns a new connection to the same broker on `listener`.
    pub(crate) fn through(&self, listener: &str) -> Fixture {
        Fixture {
            gateway: Rc::clone(&self.gateway),
            controller: Rc::clone(&self.controller),
            node: Rc::clone(&self.node),
            groups: Rc::clone(&self.groups),
            connection: Rc::new(Connection::anonymous(listener, "127.0.0.1")),
        }
    }

    /// Returns a connection as `user` to the same broker with an authorizer.
    pub(crate) fn guarded(&self, by: Authorization, user: &str) -> Fixture {
        let gateway = Gateway {
            authorization: Some(Arc::new(by)),
            ..(*self.gateway).clone()
        };
        let fixture = Fixture {
            gateway: Rc::new(gateway),
            ..self.through("PLAINTEXT")
        };
        fixture.connection.authenticate(Principal::user(user));
        fixture
    }

    /// Returns a connection as `user` to the same broker with ACLs enabled. `root` is a super user.
    pub(crate) fn with_acls(&self, user: &str) -> Fixture {
        let authorizer = StandardAuthorizer {
            super_users: vec![Principal::user("root")],
            allows_without_acl: false,
        };
        let image = Arc::clone(&self.gateway.image);
        self.guarded(Authorization::of_acls(authorizer, image), user)
    }

    pub(crate) fn register(&self, id: i32, listeners: &[(&str, u16)]) {
        self.controller
            .plan(Request::RegisterBroker(BrokerRegistration {
                broker: BrokerId(id),
                incarnation: Uuid([id as u8; 16]),
                endpoints: listeners
                    .iter()
                    .map(|(listener, port)| Endpoint {
                        listener: (*listener).to_owned(),
                        host: format!("host-{id}"),
                        port: *port,
                    })
                    .collect(),
                rack: (id > 1).then(|| format!("rack-{id}")),
                directories: Vec::new(),
                unclean: false,
                last_epoch: None,
                fenced: false,
            }));
    }

    pub(crate) fn fence(&self, id: i32, fenced: bool) {
        self.controller.plan(Request::FenceBroker {
            broker: BrokerId(id),
            fenced,
        });
    }

    /// Sends a frame, given without its size prefix.
    pub(crate) fn send(&self, frame: Bytes) -> milena_net::Reply {
        let gateway = Rc::clone(&self.gateway);
        let connection = Rc::clone(&self.connection);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .unwrap();
        runtime.block_on(dispatch(gateway, connection, frame))
    }

    /// Sends a request and decodes its response, as a client does.
    pub(crate) fn request<R: messages::Request, A: Answer>(&self, version: i16, request: R) -> A {
        let frame = encode_request(7, version, Some("test"), &request).unwrap();
        match self.send(frame.slice(4..)) {
            milena_net::Reply::Respond(response) => {
                let response = Bytes::from(response.read_to_bytes().unwrap());
                let (correlation_id, response) =
                    decode_response(response.slice(4..), version).unwrap();
                assert_eq!(correlation_id, 7);
                response
            }
            other => panic!("{other:?}"),
        }
    }

    /// Creates a topic with configuration overrides.
    pub(crate) fn create(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) {
        let topic = message!(CreatableTopic {
            name: name.into(),
            num_partitions: partitions,
            replication_factor: 1,
            configs: configs
                .iter()
                .map(|(key, value)| message!(CreatableTopicConfig {
                    name: (*key).into(),
                    value: Some((*value).into()),
                }))
                .collect(),
        });
        let response: CreateTopicsResponse = self.request(
            7,
            message!(CreateTopicsRequest {
                topics: vec![topic],
                timeout_ms: 1_000,
            }),
        );
        let result = &response.topics[0];
        assert_eq!(result.error_code, 0, "{:?}", result.error_message);
    }
}
