"""The chart's scenarios. `run` starts this program as the first process of its namespaces."""
import base64
import contextlib
import functools
import json
import math
import os
import secrets
import shutil
import ssl
import subprocess
import sys
import tempfile
import threading
import tomllib
from collections.abc import Iterator
from pathlib import Path

from control_plane import ControlPlane, certificate, create, kubectl
from harness import ROOT, milena_binary, run, wait_until
from workers import Pod, Workers, fetch

CHART = ROOT / "deploy/helm/milena"
HELM = os.environ.get("HELM", "helm")
IMAGE = "--set=image.repository=milena"
# The pods share one network interface, so three of them cannot bind every address.
OWN_ADDRESS = "--set=bindAddress=$(POD_IP)"
EVERY_FEATURE = [f"--values={ROOT}/tests/chart/secure.yaml", f"--set-file=monitoring.rules={ROOT}/config/prometheus-alerts.yaml"]
BOOTSTRAP = "-bmilena.shop.svc:9092"
SASL = "sasl.secret=milena-users,sasl.admins={admin}"
PASSWORDS = {user: secrets.token_hex() for user in ("node", "admin", "alice")}
REJECTED = {
    "image.repository=": "set image.repository",
    "nodes=2": "nodes",
    "voters=5": "voters is 5",
    r"podLabels.app\.kubernetes\.io/name=other": "podLabels cannot set",
    "replicas=3": "replicas",
    "console.mode=false": "mode",
    "external.firstNodePort=70000": "firstNodePort",
    r"config.log\.dirs=/tmp": "cannot set log.dirs",
    r"config.metadata\.log\.dir=/tmp": "cannot set metadata.log.dir",
    r"nodes=1,config.default\.replication\.factor=3": "but nodes is 1",
    r"config.default\.replication\.factor=1": "min.insync.replicas exceeds",
    "env[0].name=KAFKA_CFG_LOG_DIRS": "env cannot set",
    "tls.keystore=both.pem": "needs tls.secret",
    "sasl.users={alice}": "need sasl.secret",
    "sasl.secret=users": "at least one name",
    f"{SASL},sasl.users={{node}}": "reserved",
    "external.host=kafka": "needs external.type",
    "external.type=NodePort,tls.secret=tls": "external.allowInsecure",
    "external.type=LoadBalancer,external.allowInsecure=true": "needs external.host",
    "external.type=LoadBalancer,external.allowInsecure=true,external.host=kafka": "must contain {id}",
    "console.service=true,console.mode=off": "other than off",
    "console.url=https://ops.test": "needs console.service",
    f"{SASL},console.service=true": "console's login needs HTTPS",
    f"{SASL},registry.enabled=true": "registry's login needs HTTPS",
    "monitoring.rules=alerts.yaml": "--set-file",
}


@contextlib.contextmanager
def check(behaviour: str) -> Iterator[None]:
    print(f"{behaviour} ... ", end="")
    yield
    print("ok")


def contains(text: str, *parts: str) -> None:
    for part in parts:
        assert part in text, f"{part!r} is not in:\n{text[-3000:]}"


def helm(action: str, *options: str, status: int = 0) -> str:
    return run(HELM, action, "milena", CHART, IMAGE, *options, status=status).text


def upgrade(*options: str, status: int = 0) -> str:
    return helm("upgrade", "--reuse-values", *options, status=status)


def settle() -> None:
    """Wait until all pods are current and available."""
    def is_settled() -> bool:
        found = json.loads(kubectl("get", "statefulset/milena", "-ojson"))
        replicas = found["spec"]["replicas"]
        expected = {"observedGeneration": found["metadata"]["generation"], "updatedReplicas": replicas, "availableReplicas": replicas}
        return bool(expected.items() <= found["status"].items())
    wait_until(lambda: kubectl("get", "pods,events"), is_settled, seconds=400, every=2)


def install(workers: Workers, *options: str) -> Pod:
    helm("install", *options)
    settle()
    pod = workers.pods["milena-0"]
    pod.execute("milena cluster health --wait 60")
    return pod


def uninstall(workers: Workers) -> None:
    run(HELM, "uninstall", "milena", "--ignore-not-found")
    wait_until("the pods have stopped", lambda: not workers.pods)


def store_secrets(home: Path, issuer: str = "first-ca", trusted: tuple[str, ...] = ("first-ca",)) -> None:
    """Create or replace the Secrets, with a new certificate."""
    for name in trusted:
        if not (home / f"{name}.crt").exists():
            certificate(home / name, "DNS:ca")
    (home / "ca.crt").write_text("".join((home / f"{name}.crt").read_text() for name in trusted))
    names = ["*.milena-nodes.shop.svc", "milena.shop.svc", "milena-console.shop.svc", *(f"kafka-{node}.test" for node in range(3))]
    certificate(home / "tls", ",".join(f"DNS:{name}" for name in names),
                "-CA", home / f"{issuer}.crt", "-CAkey", home / f"{issuer}.key", "-addext", "basicConstraints=CA:FALSE")
    files = {name: (home / name).read_text() for name in ("tls.key", "tls.crt", "ca.crt")}
    kubectl("delete", "secret", "milena-tls", "milena-users", "--ignore-not-found")
    create("Secret", "milena-tls", stringData={**files, "tls-combined.pem": files["tls.key"] + files["tls.crt"]})
    create("Secret", "milena-users", stringData=PASSWORDS)


def login(user: str, password: str = "", mechanism: str = "PLAIN") -> list[str]:
    return [f"-Xsasl.mechanism={mechanism}", f"-Xsasl.username={user}", f"-Xsasl.password={password or PASSWORDS[user]}"]


def read(*client: str) -> list[str]:
    """Return the keys of the topic `letters`, sorted."""
    return sorted(run("kcat", *client, "-Ceq", "-tletters", "-f%k\n").stdout.split())


@contextlib.contextmanager
def load(*client: str) -> Iterator[list[str]]:
    """Produce up to 1 MB/s to `letters` during the block, and then check that each record is stored exactly once."""
    keys: list[str] = []
    done = threading.Event()
    producer = subprocess.Popen(["kcat", *client, "-PEq", "-tletters", "-K:", "-Xenable.idempotence=true"],
                                stdin=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)

    def feed() -> None:
        assert producer.stdin
        with producer.stdin as records:
            while not done.wait(0.01):
                keys.append(f"{len(keys):08}")
                records.write(f"{keys[-1]}:{'x' * 10_000}\n")
    threading.Thread(target=feed, daemon=True).start()
    yield keys
    done.set()
    assert producer.wait(120) == 0, "the producer failed"
    stored = read(*client)
    assert keys and stored == keys, f"{len(keys)} records were produced, and {len(stored)} are stored"
    print(f"{len(keys)} records, ", end="")


@contextlib.contextmanager
def paced_rollout(workers: Workers) -> Iterator[None]:
    """Wait for the rollout that the block starts. Each node must be safe to stop when it is stopped, and in sync when it is ready."""
    def check_in_sync(pod: Pod) -> None:
        lagging = pod.execute("milena topics --describe --under-replicated-partitions")
        assert "letters" not in lagging, f"{pod.name} is ready before it has caught up:\n{lagging}"

    workers.on_ready = check_in_sync
    verdicts: list[tuple[int, str]] = []
    workers.before_stop = lambda pod: verdicts.append(pod.get({"port": "http", "path": "/health/safe-to-stop"}))
    yield
    settle()
    workers.on_ready = None
    workers.before_stop = None
    assert [status for status, _ in verdicts] == [200] * 3, verdicts


def values(_: Workers) -> None:
    with check("the chart passes helm lint, and has the version of the workspace"):
        run(HELM, "lint", "--strict", CHART, IMAGE)
        version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
        contains((CHART / "Chart.yaml").read_text(), f"\nversion: {version}\n", f"\nappVersion: {version}\n")
    with check("the API server accepts the objects under strict validation"):
        placement = "image.pullSecrets={pull},storage.className=fast,nodeSelector.disk=ssd,tolerations[0].key=kafka,podAnnotations.a=b"
        placement += (",image.pullPolicy=Always,podLabels.a=b,serviceAccount.create=true,serviceAccount.annotations.a=b,enabled=true"
                      ",priorityClassName=high,extraVolumes[0].name=more,extraVolumes[0].configMap.name=more"
                      ",extraVolumeMounts[0].name=more,extraVolumeMounts[0].mountPath=/more"
                      ",affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey=rack"
                      ",affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].labelSelector.matchLabels.a=b")
        contains(helm("template", "--set", placement), "imagePullPolicy: Always", "a: b", 'serviceAccountName: "milena"', '"high"',
                 '"/more"', '"topologyKey":"rack"', '"topologyKey":"kubernetes.io/hostname"')
        for options in ([], EVERY_FEATURE, ["--set", placement], ["--set=nodes=1,separateWorkers=false,networkPolicy=false"]):
            kubectl("create", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "-f-", stdin=helm("template", *options))
    with check(f"{len(REJECTED)} invalid sets of values are rejected with their reasons"):
        for setting, reason in REJECTED.items():
            contains(helm("template", "--set", setting, status=1), reason)


def single(workers: Workers) -> None:
    with check("one node serves a group, the registry and the console"):
        pod = install(workers, "--set=nodes=1,registry.enabled=true")
        run("kcat", BOOTSTRAP, "-P", "-tletters", "-K:", stdin="dear:Milena\n")
        contains(run("kcat", BOOTSTRAP, "-Greaders", "-Xauto.offset.reset=earliest", "-c1", "letters").stdout, "Milena")
        assert fetch("http://milena.shop.svc:8081/subjects") == (200, "[]")
        assert fetch("http://localhost:9555")[0] == 200
        contains(pod.execute("milena config check --env"), "milena.memory.bytes = 1073741824")
        assert fetch(f"http://{pod.address}:9555")[0] == 0
    with check("Helm and the API server both refuse changes of the nodes, the protocol and the storage"):
        for setting in ("nodes=3", "tls.secret=milena-tls", "storage.size=1Gi", "storage.className=fast"):
            contains(upgrade("--set", setting, status=1), "cannot change")
            objects = helm("template", "--set=nodes=1", "--set", setting)
            contains(kubectl("apply", "--dry-run=server", "-f-", stdin=objects, status=1), "Forbidden")
    with check("the steps that expand a volume restart no pod"):
        kubectl("patch", "pvc", "data-milena-0", "-p", '{"spec":{"resources":{"requests":{"storage":"200Gi"}}}}')
        kubectl("delete", "statefulset", "milena", "--cascade=orphan")
        upgrade("--set=storage.size=200Gi")
        settle()
        assert workers.pods["milena-0"] is pod
    with check("a reinstallation with TLS keeps the records"):
        uninstall(workers)
        install(workers, "--set=nodes=1,tls.secret=milena-tls,tls.keystore=tls-combined.pem,console.mode=off")
        assert read(BOOTSTRAP, "-Xsecurity.protocol=SSL", f"-Xssl.ca.location={workers.api.home}/ca.crt") == ["dear"]
    with check("a reinstallation with SASL keeps them, and the console accepts the name of a proxy"):
        uninstall(workers)
        install(workers, f"--set=nodes=1,{SASL},console.service=true,console.url=https://ops.test/kafka")
        assert read(BOOTSTRAP, "-Xsecurity.protocol=SASL_PLAINTEXT", *login("admin")) == ["dear"]
        contains(fetch("http://milena-console.shop.svc:9555/kafka/login", headers={"Host": "ops.test"})[1], "password")


def growth(workers: Workers) -> None:
    with check("the steps from one node to three keep and replicate the records, offsets and schemas"):
        install(workers, OWN_ADDRESS, "--set=nodes=1,registry.enabled=true")
        versions = "http://milena.shop.svc:8081/subjects/letters-value/versions"
        # These pods have loopback addresses, on which the registry checks the host name.
        headers = {"Host": "localhost", "Content-Type": "application/json"}
        assert fetch(versions, json.dumps({"schema": '"string"'}), headers)[0] == 200
        consume = ["kcat", BOOTSTRAP, "-Greaders", "-Xauto.offset.reset=earliest", "-c1", "letters"]
        run("kcat", BOOTSTRAP, "-P", "-tletters", "-K:", stdin="dear:Milena\n")
        run(*consume)

        saved = workers.api.home / "milena.yaml"
        saved.write_text(run(HELM, "get", "values", "milena", "--output=yaml").stdout)
        run(HELM, "uninstall", "milena")
        kubectl("wait", "--for=delete", "pod/milena-0", "--timeout=6m")
        contains(helm("install", "--set=nodes=3", status=1), "voters cannot change from 1 to 3")
        kubectl("annotate", "pvc", "data-milena-0", "--overwrite", "milena/nodes=3")
        helm("install", f"--values={saved}", "--set=nodes=3")
        settle()
        pod = workers.pods["milena-0"]
        run("kcat", BOOTSTRAP, "-P", "-tletters", "-K:", stdin="yours:Franz\n")
        pod.execute("milena replicate --replication-factor 3 --all-topics --execute")

        contains(pod.execute("milena cluster health --wait 60"), "3 of 3 voters")
        contains(pod.execute("milena configs --describe --entity-type brokers --entity-default"), "min.insync.replicas=2")
        assert pod.get({"port": "http", "path": "/health/safe-to-stop"})[0] == 200
        assert "ReplicationFactor: 1" not in pod.execute("milena topics --describe")
        assert read(BOOTSTRAP) == ["dear", "yours"]
        contains(run(*consume).stdout, "Franz")
        assert fetch(versions, headers=headers) == (200, "[1]")


def cluster(workers: Workers) -> None:
    def evict(name: str, status: int) -> str:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        return kubectl("create", f"--raw=/api/v1/namespaces/shop/pods/{name}/eviction", "-f-", stdin=json.dumps(eviction), status=status)

    with check("three nodes form a cluster on separate workers, and advertise their node ports"):
        pod = install(workers, OWN_ADDRESS, "--set=external.type=NodePort,external.allowInsecure=true")
        assert len({pod.spec["nodeName"] for pod in workers.pods.values()}) == 3
        contains(run("kcat", "-b127.0.0.1:30090", "-L").stdout, *(f"broker {node} at 127.0.0.1:3009{node}" for node in range(3)))
        pod.execute("milena topics --create --topic letters --partitions 3")
    with check("an upgrade under load waits for slow replicas, and loses no record"), load(BOOTSTRAP) as keys, paced_rollout(workers):
        # Each node then serves clients for several seconds before it has caught up.
        workers.start_delay = 8
        upgrade(r"--set=config.milena\.replica\.catch\.up\.rate=100000")
    with check("an invalid configuration stops only one node, and a rollback repairs it"):
        others = [workers.pods["milena-0"], workers.pods["milena-1"]]
        workers.start_delay = 0
        workers.expects_exit = True
        upgrade(r"--set=config.log\.retention\.hours=forever")
        wait_until("node 2 reports the value", lambda: "forever" in (workers.api.home / "milena-2.log").read_text())
        upgrade("--dry-run=server")
        run(HELM, "rollback", "milena")
        settle()
        workers.expects_exit = False
        assert not any(pod.stopping for pod in others)
    with check("while a node is down, an eviction and an upgrade are refused"):
        workers.start_delay = math.inf
        evict("milena-0", status=0)
        kubectl("wait", "statefulset/milena", "--for=jsonpath={.status.readyReplicas}=2")
        contains(evict("milena-1", status=1), "disruption budget")
        contains(upgrade(status=1), "one node is not ready")
        upgrade("--set=allowDegradedUpgrade=true")
        workers.start_delay = 0
        settle()
    with check("a node with a new volume replicates the records again"):
        kubectl("delete", "pvc/data-milena-1", "pod/milena-1")
        settle()
        workers.pods["milena-1"].execute("milena cluster health --wait 60")
        workers.pods["milena-1"].execute("milena elect-leaders --election-type preferred --all-topic-partitions")
        assert read("-b127.0.0.1:30090") == keys
    with check("the volumes of three nodes are refused for one, and are kept in a reinstallation with SASL"):
        uninstall(workers)
        contains(helm("install", "--set=nodes=1", status=1), "voters cannot change from 3 to 1")
        install(workers, OWN_ADDRESS, "--set", SASL)
        assert read(BOOTSTRAP, "-Xsecurity.protocol=SASL_PLAINTEXT", *login("admin")) == keys


def brokers(workers: Workers) -> None:
    with check("two brokers join three voters, without a restart of those"):
        pod = install(workers, OWN_ADDRESS, "--set=external.type=NodePort,external.allowInsecure=true,external.firstNodePort=30098")
        pod.execute("milena topics create letters --partitions 10")
        upgrade("--set=nodes=5")
        settle()
        assert workers.pods["milena-0"] is pod
        contains(pod.execute("milena cluster health --wait 60"), "3 of 3 voters")
        contains(run("kcat", "-b127.0.0.1:30098", "-L").stdout, "broker 4 at 127.0.0.1:30102")
    with check("a broker leaves only after it is decommissioned, and no record is lost"), load(BOOTSTRAP):
        pod.execute("milena balance --execute")
        contains(upgrade("--set=nodes=4", status=1), "milena brokers decommission --id 4")
        # A decommissioned broker may exit.
        workers.expects_exit = True
        pod.execute("milena brokers decommission --id 4 --execute")
        kubectl("annotate", "pvc", "data-milena-4", "milena/decommissioned=true")
        upgrade("--set=nodes=4")
        wait_until("the pod has stopped", lambda: "milena-4" not in workers.pods)
        workers.expects_exit = False
        pod.execute("milena cluster health --wait 60")
    with check("its id returns with a new volume"):
        contains(upgrade("--set=nodes=5", status=1), "kubectl delete pvc data-milena-4")
        kubectl("delete", "pvc", "data-milena-4")
        upgrade("--set=nodes=5")
        settle()
        contains(run("kcat", BOOTSTRAP, "-L").stdout, "5 brokers")
    with check("five voters form a cluster"):
        contains(upgrade("--set=voters=5", status=1), "voters cannot change from 3 to 5")
        uninstall(workers)
        kubectl("delete", "pvc", "--all")
        contains(install(workers, OWN_ADDRESS, "--set=nodes=5,voters=5").execute("milena cluster health"), "5 of 5 voters")


def released_chart(home: Path) -> Path:
    """Return the chart of 0.2.0."""
    run("git", "-C", ROOT, "archive", "--output", home / "released.tar", "4812f578:deploy/helm/milena")
    (home / "released").mkdir(exist_ok=True)
    run("tar", "-xf", home / "released.tar", "-C", home / "released")
    return home / "released"


def earlier(workers: Workers) -> None:
    client = [BOOTSTRAP, "-Xsecurity.protocol=SSL", f"-Xssl.ca.location={workers.api.home}/ca.crt"]
    with check("a release of the chart of 0.2.0 is upgraded under load, with its values and volumes"):
        run(HELM, "install", "milena", released_chart(workers.api.home), IMAGE, OWN_ADDRESS, "--set=tls.secret=milena-tls")
        settle()
        workers.pods["milena-0"].execute("milena topics create letters --partitions 3")
        with load(*client), paced_rollout(workers):
            upgrade()


def subchart(workers: Workers) -> None:
    parent = workers.api.home / "parent"
    (parent / "charts").mkdir(parents=True)
    dependency = {"name": "milena", "version": "*", "condition": "milena.enabled"}
    (parent / "Chart.yaml").write_text(json.dumps({"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}))
    options = ["milena", parent, "--set=milena.image.repository=milena,milena.nodes=1"]
    with check("an existing subchart keeps its name and its records"):
        shutil.copytree(released_chart(workers.api.home), parent / "charts/milena")
        run(HELM, "install", *options)
        settle()
        run("kcat", BOOTSTRAP, "-P", "-tletters", "-K:", stdin="dear:Milena\n")
        shutil.copytree(CHART, parent / "charts/milena", dirs_exist_ok=True)
        run(HELM, "upgrade", *options, "--set=milena.enabled=true")
        settle()
        assert read(BOOTSTRAP) == ["dear"]
        contains(run(HELM, "upgrade", *options, "--set=milena.fullnameOverride=other", status=1).text, "cannot rename milena")
    with check("a new subchart leaves the release's name to its parent"):
        objects = run(HELM, "template", "shop", *options[1:], "--set=milena.enabled=true").stdout
        assert "\n  name: shop-milena\n" in objects and "\n  name: shop\n" not in objects, objects


def secure(workers: Workers) -> None:
    home = workers.api.home
    tls = ssl.create_default_context(cafile=home / "ca.crt")
    # From Python 3.13, the default requires extensions that `openssl req` does not add.
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    protocol = ["-Xsecurity.protocol=SASL_SSL", f"-Xssl.ca.location={home}/ca.crt"]
    outside = ["-bkafka-0.test:9094", *protocol]
    with check("three nodes start with every feature, each with the rack of its zone"):
        pod = install(workers, OWN_ADDRESS, *EVERY_FEATURE)
        configs = "".join(pod.execute("milena config check --env") for pod in workers.pods.values())
        contains(configs, "log.retention.hours = 72", "log.retention.bytes = 10000000000", *(f"broker.rack = {zone} " for zone in "abc"))
        contains(run("kcat", *outside, *login("admin"), "-L").stdout, *(f"broker {node} at kafka-{node}.test:9094" for node in range(3)))
    with check("clients need a password and an ACL, and share no listener with the nodes"):
        pod.execute("milena topics --create --topic letters --partitions 3")
        for port, user in ((9092, login("alice", "wrong")), (9094, login("node")), (9091, login("admin")), (9093, login("admin"))):
            refused = run("kcat", f"-bmilena-0.milena-nodes.shop.svc:{port}", *protocol, *user, "-L", "-m3", status=1)
            contains(refused.text, "SASL authentication error")
        contains(run("kcat", *outside, *login("alice"), "-L", "-tletters").text, "authorization failed")
        pod.execute("milena acls --add --allow-principal User:alice --producer --consumer --topic letters --group readers")
        pod.execute("milena configs --user bob --add-config SCRAM-SHA-512=[password=secret]")
        run("kcat", BOOTSTRAP, *protocol, *login("bob", "secret", "SCRAM-SHA-512"), "-L")
    with check("the registry and the console require a login over HTTPS"):
        versions = "https://milena.shop.svc:8081/subjects/letters-value/versions"
        basic = base64.b64encode(f"alice:{PASSWORDS['alice']}".encode()).decode()
        headers = {"Authorization": f"Basic {basic}", "Content-Type": "application/json"}
        assert fetch(versions, tls=tls)[0] == 401
        contains(fetch(versions, json.dumps({"schema": '"string"'}), headers, tls)[1], '"id":1')
        contains(fetch("https://milena-console.shop.svc:9555", tls=tls)[1], "password")
    with check("the PodMonitor leads to the metrics of every node"):
        monitor, rules = json.loads(kubectl("get", "podmonitors,prometheusrules", "-lrelease=prometheus", "-ojson"))["items"]
        contains(json.dumps(rules), "MilenaNodeDown")
        for pod in workers.pods.values():
            assert monitor["spec"]["selector"]["matchLabels"].items() <= pod.labels.items()
            contains(pod.get(monitor["spec"]["podMetricsEndpoints"][0])[1], "kafka_server_kafkaserver_brokerstate")

    def serves(pod: Pod, pem: str) -> bool:
        return {ssl.get_server_certificate((pod.address, port)) for port in (8081, 9091, 9092, 9093, 9094, 9555)} == {pem}

    def replace_secrets(issuer: str, *trusted: str) -> None:
        """Update the pods one at a time, as kubelets do. Each must still reach the others over new connections."""
        store_secrets(home, issuer, trusted)
        renewed = (home / "tls.crt").read_text()
        for pod in workers.pods.values():
            pod.write_volumes()
            wait_until("all ports serve it", functools.partial(serves, pod, renewed), seconds=30)
            assert pod.execute("milena broker-api-versions").count("(id: ") == 3

    with check("a renewed certificate is served without a restart"):
        replace_secrets("first-ca", "first-ca")
    with check("the steps that replace the CA, and a restart, lose no record under load from outside"):
        replace_secrets("first-ca", "first-ca", "second-ca")
        with load(*outside, *login("alice")), paced_rollout(workers):
            replace_secrets("second-ca", "first-ca", "second-ca")
            replace_secrets("second-ca", "second-ca")
            kubectl("rollout", "restart", "statefulset/milena")
        tls.load_verify_locations(home / "ca.crt")
    with check("a reinstallation with a new password for the nodes keeps the schema"):
        uninstall(workers)
        kubectl("patch", "secret", "milena-users", "-p", json.dumps({"stringData": {"node": secrets.token_hex()}}))
        install(workers, OWN_ADDRESS, *EVERY_FEATURE)
        assert fetch(versions, headers=headers, tls=tls) == (200, "[1]")


def abort(failure: threading.ExceptHookArgs) -> None:
    threading.__excepthook__(failure)
    os._exit(1)


def main() -> None:
    scenarios = {scenario.__name__: scenario for scenario in (values, single, growth, cluster, brokers, earlier, subchart, secure)}
    names = sys.argv[1:] or list(scenarios)
    if os.getpid() != 1 or not set(names) <= scenarios.keys():
        sys.exit(f"usage: tests/chart/run [{'|'.join(scenarios)}]...")
    home = Path(tempfile.mkdtemp(prefix="milena-chart-"))
    print(f"testing {milena_binary()}; after a failure, the logs stay in {home}")
    threading.excepthook = abort
    os.environ.update(HOME=str(home), no_proxy="*")
    (home / "hosts").write_text("127.0.0.1 localhost\n")
    run("mount", "--bind", home / "hosts", "/etc/hosts")
    run("ip", "link", "set", "lo", "up")
    workers = Workers(ControlPlane(home))
    store_secrets(home)
    try:
        for name in names:
            print(f"== {name}")
            scenarios[name](workers)
            uninstall(workers)
            kubectl("delete", "pvc", "--all")
    finally:
        workers.stop()
    shutil.rmtree(home, ignore_errors=True)


if __name__ == "__main__":
    main()
