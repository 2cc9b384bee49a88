//! Tests the broker under a service manager: `sd_notify` messages and configuration reloads.

use std::os::unix::net::UnixDatagram;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::tempdir;

use crate::binary::{Server, TIMEOUT, stop_ignoring_sighup};

fn receive(manager: &UnixDatagram) -> String {
    let mut text = [0; 2000];
    let length = manager.recv(&mut text).expect("a notification");
    String::from_utf8_lossy(&text[..length]).into_owned()
}

#[test]
fn a_node_that_waits_for_its_peers_names_them_and_stops_successfully() {
    let dir = tempdir().unwrap();
    let manager = UnixDatagram::bind(dir.path().join("notify")).unwrap();
    manager.set_read_timeout(Some(TIMEOUT)).unwrap();
    let peer = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let peer = peer.local_addr().unwrap();
    let settings = format!(
        "process.roles=broker\nlisteners=PLAINTEXT://127.0.0.1:0\ncontroller.quorum.voters=7@{peer}"
    );
    std::fs::write(dir.path().join("server.properties"), settings).unwrap();
    let mut node = Command::new(env!("CARGO_BIN_EXE_milena"))
        .arg("server.properties")
        .env("NOTIFY_SOCKET", "notify")
        .current_dir(dir.path())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let status = receive(&manager);
    kill_process(Pid::from_child(&node), Signal::TERM).unwrap();
    assert!(node.wait().unwrap().success());
    assert!(status.starts_with("READY=1\nSTATUS="), "{status}");
    assert!(
        status.contains(&format!("waiting for node 7 at {peer}")),
        "{status}"
    );
}

#[test]
#[cfg(target_os = "linux")]
fn readiness_reaches_a_service_manager_whose_queue_is_full() {
    let dir = tempdir().unwrap();
    let socket = dir.path().join("notify");
    let manager = UnixDatagram::bind(&socket).unwrap();
    manager.set_read_timeout(Some(TIMEOUT)).unwrap();
    // Each sender can queue only as much as its own buffer holds.
    let queue_one = || {
        let other = UnixDatagram::unbound().unwrap();
        other.set_nonblocking(true).unwrap();
        other.send_to(b"other", &socket).ok()
    };
    let queued = std::iter::from_fn(queue_one).count();
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    command.args(["--override", "listeners=PLAINTEXT://127.0.0.1:0"]);
    command
        .env("NOTIFY_SOCKET", &socket)
        .current_dir(dir.path());
    let server = Server::from_command(command);
    // The broker serves clients while its notification waits.
    let address = server.address("PLAINTEXT").to_string();
    let mut list = Command::new(env!("CARGO_BIN_EXE_milena"));
    assert!(
        list.args(["topics", "list", "-b", &address])
            .status()
            .unwrap()
            .success()
    );
    for _ in 0..queued {
        assert_eq!(receive(&manager), "other");
    }
    assert!(receive(&manager).starts_with("READY=1\n"));
}

#[test]
fn the_service_notifies_readiness_and_reloads_its_file_on_sighup() {
    let dir = tempdir().unwrap();
    let socket = dir.path().join("notify");
    let manager = UnixDatagram::bind(&socket).unwrap();
    manager.set_read_timeout(Some(TIMEOUT)).unwrap();
    let next_notification = || receive(&manager);
    let file = dir.path().join("server.properties");
    let write = |lines: &str| {
        let always = "listeners=PLAINTEXT://127.0.0.1:0\nlog.dirs=data\n";
        std::fs::write(&file, format!("{always}{lines}")).unwrap();
    };
    write("log.retention.ms=1000000\n");
    stop_ignoring_sighup();
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    command.arg(&file).env("NOTIFY_SOCKET", &socket);
    command.current_dir(dir.path()).env_remove("RUST_LOG");
    let server = Server::from_command(command);
    let ready = next_notification();
    assert!(ready.starts_with("READY=1\nSTATUS=milena "), "{ready}");

    write("log.retention.ms=2000000\nnum.partitions=7\n");
    server.signal(Signal::HUP);
    assert!(next_notification().starts_with("RELOADING=1\nMONOTONIC_USEC="));
    assert_eq!(next_notification(), ready);
    let described = Command::new(env!("CARGO_BIN_EXE_milena"))
        .args([
            "configs",
            "--bootstrap-server",
            &server.address("PLAINTEXT").to_string(),
        ])
        .args([
            "--describe",
            "--entity-type",
            "brokers",
            "--entity-name",
            "1",
            "--all",
        ])
        .output()
        .expect("run the command");
    let described = String::from_utf8_lossy(&described.stdout).into_owned();
    assert!(
        described.contains("log.retention.ms=2000000"),
        "{described}"
    );
    assert!(described.contains("num.partitions=1"), "{described}");

    write("log.retention.ms=soon\n");
    server.signal(Signal::HUP);
    assert!(next_notification().starts_with("RELOADING=1"));
    assert_eq!(next_notification(), ready);
    server.signal(Signal::TERM);
    assert_eq!(next_notification(), "STOPPING=1");
    let (status, log) = server.wait();
    assert!(status.success());
    assert!(log.contains("require a restart: num.partitions"), "{log}");
    assert!(
        log.contains("reload failed, nothing was changed: "),
        "{log}"
    );
}
