//! Tests command lines and input files written for the scripts of Apache Kafka.

use std::fs::File;

use rustix::process::{Pid, Signal, kill_process};

use crate::binary::{Server, wait_until};
use crate::commands::Cluster;
use crate::workspace::{MILENA, Outcome, Workspace};

const BROKER: &str = "listeners=PLAINTEXT://127.0.0.1:0\n";
const ID: &str = "4L6g3nShT-eMCtK--X86sw";

/// Returns a workspace with Kafka's script names in `bin`.
fn installation() -> Workspace {
    let workspace = Workspace::new();
    workspace.run("link-scripts bin").expect(0, &[]);
    workspace.run("link-scripts bin").expect(0, &[]);
    workspace
}

fn script(workspace: &Workspace, name: &str, arguments: &str) -> Outcome {
    Outcome::of(&mut workspace.command(workspace.path("bin").join(name), arguments))
}

/// Kills a background broker if its test fails.
struct Daemon(Pid);

impl Drop for Daemon {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let _ = kill_process(self.0, Signal::KILL);
        }
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn the_stop_script_stops_only_the_selected_brokers_of_its_directory() {
    let workspace = installation();
    let other = installation();
    other.write("a.properties", BROKER);
    let bystander = Server::from_command(
        other.command(other.path("bin/kafka-server-start.sh"), "a.properties"),
    );
    let stop = |arguments| script(&workspace, "kafka-server-stop.sh", arguments);
    stop("").expect(1, &["no broker to stop"]);

    workspace.write("a.properties", "node.id=x");
    let start = || script(&workspace, "kafka-server-start.sh", "-daemon a.properties");
    start().expect(1, &["Invalid value x"]);
    workspace.write("a.properties", format!("{BROKER}node.id=7"));
    let started = start().expect(0, &["started process"]).stdout;
    let pid = started.split([' ', ';']).find_map(|word| word.parse().ok());
    let _daemon = Daemon(pid.and_then(Pid::from_raw).expect("a process id"));
    let wait_for = |text| {
        let log = || std::fs::read_to_string(workspace.path("logs/kafkaServer.out")).ok();
        wait_until(text, || log().filter(|log| log.contains(text)));
    };
    wait_for("is ready");
    stop("--node-id=8").expect(1, &["no broker to stop"]);
    stop("--node-id=7").expect(0, &[]);
    wait_for("stopped\n");

    bystander.connect().call(18, 0, &[]);
    script(&other, "kafka-server-stop.sh", "").expect(0, &[]);
    assert!(bystander.wait().0.success());
}

#[test]
fn man_pages_and_links_are_written_into_new_directories() {
    let workspace = installation();
    assert!(workspace.path("bin/kafka-topics.sh").is_symlink());
    workspace.run("man-pages man/man1").expect(0, &[]);
    assert!(workspace.path("man/man1/milena.1").is_file());
}

#[test]
fn scripts_accept_one_dash_options_and_bat_names() {
    let cluster = Cluster::start();
    let workspace = Workspace::new();
    let link = workspace.path("kafka-topics.bat");
    std::os::unix::fs::symlink(MILENA, &link).expect("a link");
    let topics = |arguments: &str| {
        let arguments = format!("{arguments} -bootstrap-server {}", cluster.address());
        Outcome::of(&mut workspace.command(&link, &arguments))
    };
    topics("--create -if-not-exists -topic t").expect(0, &["Created topic t."]);
    assert_eq!(topics("--list").stdout, "t\n");
}

#[test]
fn storage_format_takes_the_options_of_kafka_and_info_reports_the_result() {
    let workspace = Workspace::new();
    let quorum = "listeners=PLAINTEXT://a:9092,CONTROLLER://a:9093\nlog.dirs=one,two\n";
    let servers = "controller.quorum.bootstrap.servers=a:9093,b:9093\n";
    workspace.write("a.properties", format!("{quorum}{servers}"));
    let info = || workspace.run("storage info -c a.properties");
    let format =
        |more: &str| workspace.run(&format!("storage format -c a.properties -t {ID} {more}"));
    let controllers = format!("--initial-controllers 1@a:9093:{ID},2@b:9093:{ID}");
    let voters = "controller.quorum.voters=1@a:9093,2@b:9093";
    format(&controllers).expect(1, &[voters]);
    format("--release-version 9.9").expect(1, &["unknown release"]);
    format("--feature group.version=9").expect(1, &["not supported"]);
    info().expect(1, &["Found problems:", "one does not exist"]);

    workspace.write("a.properties", format!("{quorum}{voters}"));
    format(&format!(
        "{controllers} --release-version 4.4 --feature transaction.version=0"
    ))
    .expect(
        0,
        &[
            "is formatted",
            "downgrade --feature transaction.version=0\n",
        ],
    );
    let metadata = format!("Found metadata: {{cluster.id={ID}, node.id=1, version=1}}");
    info().expect(0, &["Found log directories:", &metadata]);
    workspace.write(
        "two/meta.properties",
        format!("version=1\ncluster.id={ID}\nnode.id=2\n"),
    );
    info().expect(1, &["two belongs to node 2"]);
}

#[test]
fn offsets_are_reset_from_a_csv_file_with_quotes() {
    let cluster = Cluster::start();
    let workspace = Workspace::new();
    let topic = "a.topic.whose.long.name.kafka.quotes";
    cluster.feed(&format!("produce --topic {topic}"), "a\nb\nc\n");
    workspace.write("offsets.csv", format!("\"{topic}\",0,2\n"));
    let file = workspace.path("offsets.csv");
    let reset = "groups --reset-offsets --group g";
    cluster.output(&format!("{reset} --execute --from-file {}", file.display()));
    let exported = cluster.output(&format!("{reset} --all-topics --to-current --export"));
    assert_eq!(exported, format!("{topic},0,2\n"));
}

#[test]
fn a_carriage_return_ends_a_line() {
    let cluster = Cluster::start();
    cluster.feed("produce --topic t", "first\rsecond\r");
    assert_eq!(cluster.output("offsets --topic t"), "t:0:2\n");
}

#[test]
fn an_overlong_line_is_rejected_without_reading_all_of_it() {
    use std::io::Seek as _;

    let cluster = Cluster::start();
    let workspace = Workspace::new();
    workspace.write("input", [&b"first\n"[..], &vec![b'x'; 8 << 20]].concat());
    let mut input = File::open(workspace.path("input")).expect("written");
    let arguments = format!("produce --topic t --bootstrap-server {}", cluster.address());
    let mut command = workspace.command(MILENA, &arguments);
    Outcome::of(command.stdin(input.try_clone().expect("a descriptor")))
        .expect(1, &["line 2: ", "max.request.size=1048576"]);
    assert!(input.stream_position().expect("a file") < 2 << 20);
    assert_eq!(cluster.output("offsets --topic t"), "t:0:1\n");
}

#[test]
fn a_name_of_digits_is_a_string_in_json() {
    let cluster = Cluster::start_with("broker.rack=007");
    let json = cluster.output("brokers list-endpoints --output json");
    let brokers: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(brokers[0]["RACK"], "007");
    assert_eq!(brokers[0]["ID"], 1);
}
