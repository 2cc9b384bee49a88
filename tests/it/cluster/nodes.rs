//! Runs a cluster of three real processes from the example files in `config/`.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use milena::net::ReservedPort;
use rustix::process::Signal;
use tempfile::TempDir;

use super::relay::{Links, Node};
use super::small_disk::SmallDisk;
use crate::binary::Server;

pub(super) const NODES: usize = 3;

/// Overrides that shorten timeouts and intervals for a test.
const SETTINGS: [&str; 9] = [
    "num.partitions=3",
    "broker.session.timeout.ms=2000",
    "replica.lag.time.max.ms=2000",
    "group.consumer.min.heartbeat.interval.ms=100",
    "group.consumer.heartbeat.interval.ms=100",
    "group.initial.rebalance.delay.ms=0",
    "log.segment.bytes=1048576",
    "log.flush.offset.checkpoint.interval.ms=100",
    "replica.high.watermark.checkpoint.interval.ms=100",
];

/// The processes of the cluster, with their data and the relays between them.
pub(super) struct Nodes {
    servers: [Option<Server>; NODES],
    commands: [Vec<String>; NODES],
    /// The client address of each node. Network partitions do not affect these.
    pub(super) addresses: [SocketAddr; NODES],
    pub(super) links: Arc<Links>,
    /// The size-limited file system of the first node, if any.
    pub(super) small_disk: Option<SmallDisk>,
    directory: TempDir,
    /// The log output of each node's earlier runs.
    logs: [String; NODES],
    _ports: Vec<ReservedPort>,
}

impl Nodes {
    /// Starts a new cluster and waits until all nodes are ready.
    pub(super) fn start_new(settings: &[&str]) -> Nodes {
        let directory = tempfile::tempdir().expect("create a directory");
        Nodes::start_in(directory, None, settings)
    }

    /// Like `start_new`, with a size-limited disk for the first node. Returns `None` if the machine
    /// does not allow mounting one.
    pub(super) fn start_with_small_disk(mebibytes: u32, settings: &[&str]) -> Option<Nodes> {
        let directory = tempfile::tempdir().expect("create a directory");
        let disk = SmallDisk::mount(&directory.path().join("broker-1"), mebibytes)?;
        Some(Nodes::start_in(directory, Some(disk), settings))
    }

    fn start_in(directory: TempDir, small_disk: Option<SmallDisk>, settings: &[&str]) -> Nodes {
        let links = Arc::new(Links::default());
        let mut ports = Vec::new();
        let mut reserve = || {
            let port = ReservedPort::on_loopback().expect("a free port");
            let address = port.address();
            ports.push(port);
            address
        };
        let addresses = [(); NODES].map(|()| reserve());
        let controllers = [(); NODES].map(|()| reserve());
        let relays = |targets: [SocketAddr; NODES]| {
            targets
                .iter()
                .enumerate()
                .map(|(node, target)| links.relay(node, *target))
                .collect::<Vec<_>>()
        };
        let to_brokers = relays(addresses);
        let to_controllers = relays(controllers);
        let voters: Vec<_> = to_controllers
            .iter()
            .zip(1..)
            .map(|(at, id)| format!("{id}@{at}"))
            .collect();
        let voters = voters.join(",");
        let settings: Vec<_> = SETTINGS.iter().chain(settings).collect();
        let commands = std::array::from_fn(|node| {
            let client = addresses[node];
            let controller = controllers[node];
            let data = directory.path().join(format!("broker-{}", node + 1));
            let own = [
                format!("listeners=PLAINTEXT://{client},CONTROLLER://{controller}"),
                format!("advertised.listeners=PLAINTEXT://{}", to_brokers[node]),
                format!("controller.quorum.voters={voters}"),
                format!("log.dirs={}", data.display()),
            ];
            let settings = settings.iter().map(ToString::to_string);
            own.into_iter().chain(settings).collect()
        });
        let mut nodes = Nodes {
            servers: Default::default(),
            commands,
            addresses,
            links,
            small_disk,
            directory,
            logs: Default::default(),
            _ports: ports,
        };
        nodes.start(&[0, 1, 2]);
        nodes
    }

    fn command(&self, node: Node) -> Command {
        let program = env!("CARGO_BIN_EXE_milena");
        let disk = self.small_disk.as_ref().filter(|_| node == 0);
        let mut command = disk.map_or_else(|| Command::new(program), |disk| disk.command(program));
        let files = Path::new(env!("CARGO_MANIFEST_DIR")).join("config");
        let file = files.join(format!("broker-{}.properties", node + 1));
        command.arg("serve").arg(file).arg("--with-parent");
        command
            .current_dir(self.directory.path())
            .env_remove("RUST_LOG");
        for text in &self.commands[node] {
            command.args(["--override", text]);
        }
        command
    }

    /// Starts the given nodes and waits until they are ready.
    pub(super) fn start(&mut self, nodes: &[Node]) {
        for node in nodes {
            let server = Server::spawn(self.command(*node));
            self.servers[*node] = Some(server);
        }
        for node in nodes {
            self.server(*node).wait_until_ready();
        }
    }

    fn server(&mut self, node: Node) -> &mut Server {
        self.servers[node].as_mut().expect("the node is running")
    }

    pub(super) fn signal(&mut self, node: Node, signal: Signal) {
        self.server(node).signal(signal);
    }

    /// Sends `signal` to the given nodes at once and waits for them to exit.
    pub(super) fn end(&mut self, nodes: &[Node], signal: Signal) {
        for node in nodes {
            self.signal(*node, signal);
        }
        for node in nodes {
            let server = self.servers[*node].take().expect("the node is running");
            let (status, log) = server.wait();
            let is_expected = signal == Signal::KILL || status.success();
            self.logs[*node].push_str(&log);
            self.logs[*node].push_str("== next run\n");
            assert!(
                is_expected && !log.contains("panicked"),
                "node {} ended with {status}",
                node + 1
            );
        }
    }

    /// Deletes all data of a node, which must not be running.
    pub(super) fn wipe(&self, node: Node) {
        let data = self.directory.path().join(format!("broker-{}", node + 1));
        std::fs::remove_dir_all(data).expect("remove the directory");
    }

    /// Writes the nodes' logs next to their data and keeps the directory for debugging.
    fn keep(&mut self) {
        for node in 0..NODES {
            if let Some(server) = self.servers[node].take() {
                server.signal(Signal::KILL);
                self.logs[node].push_str(&server.wait().1);
            }
            let file = self.directory.path().join(format!("{}.log", node + 1));
            // The test has already failed, so ignore a further error.
            let _ = std::fs::write(file, &self.logs[node]);
        }
        self.directory.disable_cleanup(true);
        eprintln!(
            "the data and logs of the nodes are in {}",
            self.directory.path().display()
        );
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.links.heal();
        if std::thread::panicking() {
            self.keep();
        }
    }
}
