//! Tests the broker under a service manager: `sd_notify` messages and configuration reloads.

use std::os::unix::net::UnixDatagram;
use std::process::Command;

use rustix::process::Signal;
use tempfile::tempdir;

use crate::binary::{Server, TIMEOUT, stop_ignoring_sighup};

#[test]
fn the_service_notifies_readiness_and_reloads_its_file_on_sighup() {
    let dir = tempdir().unwrap();
    let socket = dir.path().join("notify");
    let manager = UnixDatagram::bind(&socket).unwrap();
    manager.set_read_timeout(Some(TIMEOUT)).unwrap();
    let next_notification = || {
        let mut text = [0; 200];
        let length = manager.recv(&mut text).expect("a notification");
        String::from_utf8_lossy(&text[..length]).into_owned()
    };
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
    assert_eq!(next_notification(), "READY=1");

    write("log.retention.ms=2000000\nnum.partitions=7\n");
    server.signal(Signal::HUP);
    assert!(next_notification().starts_with("RELOADING=1\nMONOTONIC_USEC="));
    assert_eq!(next_notification(), "READY=1");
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
    assert_eq!(next_notification(), "READY=1");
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
