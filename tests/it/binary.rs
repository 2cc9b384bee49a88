//! Runs the `milena` binary for tests: starts it on a free loopback port, talks to it over raw
//! sockets, and kills it when the test ends.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

/// The time after which a stuck test fails. Far longer than any operation should take.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
/// The interval at which [`wait_until`] and [`until`] poll.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Lets later child processes receive SIGHUP, even if this process ignores it, as under `nohup`. A
/// child inherits an ignored signal, but gets the default action for one that has a handler.
pub(crate) fn stop_ignoring_sighup() {
    use tokio::signal::unix::{SignalKind, signal};
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build();
    let listener = runtime
        .expect("a runtime")
        .block_on(async { signal(SignalKind::hangup()) });
    drop(listener.expect("a handler, which stays installed"));
}

/// Polls `check` until it returns a value. Panics after [`TIMEOUT`].
pub(crate) fn wait_until<T>(description: &str, mut check: impl FnMut() -> Option<T>) -> T {
    for _ in 0..TIMEOUT.as_millis() / POLL_INTERVAL.as_millis() {
        if let Some(found) = check() {
            return found;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    panic!("timed out after {TIMEOUT:?} waiting for: {description}");
}

/// Polls until the condition holds, for example until every broker has a metadata change. Panics
/// after [`TIMEOUT`].
pub(crate) async fn until(description: &str, mut condition: impl AsyncFnMut() -> bool) {
    let polling = async {
        while !condition().await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let result = tokio::time::timeout(TIMEOUT, polling).await;
    result.unwrap_or_else(|_| panic!("timed out after {TIMEOUT:?} waiting until {description}"));
}

/// A running `milena serve`.
pub(crate) struct Server {
    child: Child,
    errors: Option<std::thread::JoinHandle<String>>,
    first_line: mpsc::Receiver<String>,
    /// The line that the server printed when it became ready.
    pub(crate) ready: String,
}

/// Builds a `milena serve` command with its data in `dir` and an ephemeral port.
pub(crate) fn command(dir: &Path, overrides: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    command.arg("serve").current_dir(dir).env_remove("RUST_LOG");
    let log_dirs = format!("log.dirs={}", dir.join("data").display());
    for text in [log_dirs.as_str(), "listeners=PLAINTEXT://127.0.0.1:0"]
        .iter()
        .chain(overrides)
    {
        command.args(["--override", text]);
    }
    command
}

/// Runs a command that should exit by itself. Returns its exit code and standard error.
pub(crate) fn run(mut command: Command) -> (Option<i32>, String) {
    let child = command
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("spawn the command");
    let (sender, receiver) = mpsc::channel();
    let id = child.id();
    std::thread::spawn(move || sender.send(child.wait_with_output()));
    let Ok(output) = receiver.recv_timeout(TIMEOUT) else {
        signal(id, Signal::KILL);
        panic!("the command did not exit");
    };
    let output = output.expect("wait for the command");
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    (output.status.code(), errors)
}

pub(crate) fn signal(id: u32, signal: Signal) {
    let id = i32::try_from(id).ok().and_then(Pid::from_raw);
    kill_process(id.expect("an id"), signal).expect("send the signal");
}

impl Server {
    /// Starts a server and waits for its ready line.
    pub(crate) fn start(dir: &Path, overrides: &[&str]) -> Server {
        Server::from_command(command(dir, overrides))
    }

    /// Spawns `command` and waits for its ready line.
    pub(crate) fn from_command(command: Command) -> Server {
        let mut server = Server::spawn(command);
        server.wait_until_ready();
        server
    }

    /// Spawns `command` without waiting, for a node that needs other nodes to become ready.
    pub(crate) fn spawn(mut command: Command) -> Server {
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("spawn the server");
        let mut stderr = child.stderr.take().expect("piped");
        let errors = std::thread::spawn(move || {
            let mut text = Vec::new();
            stderr.read_to_end(&mut text).expect("a pipe");
            String::from_utf8_lossy(&text).into_owned()
        });
        let stdout = child.stdout.take().expect("piped");
        let (sender, first_line) = mpsc::channel();
        std::thread::spawn(move || {
            let mut line = String::new();
            BufReader::new(stdout).read_line(&mut line).expect("text");
            sender.send(line)
        });
        Server {
            child,
            errors: Some(errors),
            first_line,
            ready: String::new(),
        }
    }

    pub(crate) fn wait_until_ready(&mut self) {
        self.ready = self.first_line.recv_timeout(TIMEOUT).unwrap_or_default();
        if !self.ready.contains("is ready") {
            let _ = self.child.kill();
            let errors = self.errors.take().expect("taken once");
            panic!(
                "the server did not become ready: {}",
                errors.join().expect("read")
            );
        }
    }

    /// Returns the address of the listener with the given name.
    pub(crate) fn address(&self, listener: &str) -> SocketAddr {
        let (_, rest) = self
            .ready
            .split_once(&format!("{listener}://"))
            .expect("named in the ready line");
        let end = rest
            .find([',', '\n'])
            .expect("a delimiter after the address");
        rest[..end].parse().expect("an address")
    }

    /// Connects to the `PLAINTEXT` listener.
    pub(crate) fn connect(&self) -> Client {
        Client::connect(self.address("PLAINTEXT"))
    }

    pub(crate) fn signal(&self, which: Signal) {
        signal(self.child.id(), which);
    }

    /// Waits for the process to exit. Returns its status and its log.
    pub(crate) fn wait(mut self) -> (ExitStatus, String) {
        let status = wait_until("the server to exit", || {
            self.child.try_wait().expect("wait for the process")
        });
        // If startup failed, `wait_until_ready` has already consumed the log.
        let errors = self.errors.take().map(std::thread::JoinHandle::join);
        let log = errors.map_or_else(String::new, |log| log.expect("read the log"));
        (status, log)
    }

    /// Stops the server with SIGTERM, asserts a clean exit and returns its log.
    pub(crate) fn stop(self) -> String {
        self.signal(Signal::TERM);
        let (status, log) = self.wait();
        assert!(status.success(), "{status}\n{log}");
        assert!(!log.contains("panicked"), "{log}");
        log
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process has already exited unless the test failed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A blocking connection that sends hand-encoded requests.
pub(crate) struct Client(pub(crate) TcpStream);

impl Client {
    pub(crate) fn connect(address: SocketAddr) -> Client {
        let stream = TcpStream::connect(address).expect("connect");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        stream.set_write_timeout(Some(TIMEOUT)).expect("a socket");
        Client(stream)
    }

    /// Sends a request in a version whose header has no tagged fields.
    pub(crate) fn send(&mut self, key: i16, version: i16, body: &[u8]) {
        let frame = request(key, version, body);
        self.0.write_all(&frame).expect("write the request");
    }

    /// Reads the next response, without its size and correlation id.
    pub(crate) fn receive(&mut self) -> Vec<u8> {
        let mut size = [0; 4];
        self.0
            .read_exact(&mut size)
            .expect("read the response size");
        let size = usize::try_from(i32::from_be_bytes(size)).expect("a size");
        let mut response = vec![0; size];
        self.0.read_exact(&mut response).expect("read the response");
        response.split_off(4)
    }

    pub(crate) fn call(&mut self, key: i16, version: i16, body: &[u8]) -> Vec<u8> {
        self.send(key, version, body);
        self.receive()
    }

    /// Returns whether the server closes the connection without sending another byte.
    pub(crate) fn is_closed(&mut self) -> bool {
        match self.0.read(&mut [0; 1]) {
            Ok(read) => read == 0,
            Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
        }
    }
}

/// Encodes a request frame with header version 1.
pub(crate) fn request(key: i16, version: i16, body: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    frame.extend(key.to_be_bytes());
    frame.extend(version.to_be_bytes());
    frame.extend(7i32.to_be_bytes());
    frame.extend(text("test"));
    frame.extend(body);
    let size = i32::try_from(frame.len()).expect("small").to_be_bytes();
    [size.as_slice(), &frame].concat()
}

/// Encodes a string with its two-byte length.
pub(crate) fn text(value: &str) -> Vec<u8> {
    let length = i16::try_from(value.len()).expect("short").to_be_bytes();
    [length.as_slice(), value.as_bytes()].concat()
}

/// Encodes an array with its four-byte count.
pub(crate) fn array(items: &[Vec<u8>]) -> Vec<u8> {
    let count = i32::try_from(items.len())
        .expect("fits in i32")
        .to_be_bytes();
    [count.to_vec(), items.concat()].concat()
}
