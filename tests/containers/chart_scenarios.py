"""The Helm chart on pods."""
import base64
import contextlib
import functools
import json
import os
import re
import secrets
import shutil
import ssl
import subprocess
import threading
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from checks import check, contains
from control_plane import ControlPlane, certificate, create, kubectl
from docker_engine import VERSION, Engine
from harness import ROOT, releases, run, wait_until
from kubernetes_nodes import ZONES, start_cluster, worker_address
from pods import Pod, fetch, list_pods, paced_rollout, save_logs

CHART = ROOT / "deploy/helm/milena"
HELM = os.environ.get("HELM", "helm")
IMAGE = "--set=image.repository=milena"
PREVIOUS_IMAGE = "milena:0.3.0"
EVERY_FEATURE = [f"--values={ROOT}/tests/containers/secure.yaml", f"--set-file=monitoring.rules={ROOT}/config/prometheus-alerts.yaml"]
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
    f"{SASL},httpApi.enabled=true": "API's login needs HTTPS",
    "recovery={3}": "recovery names node 3",
    "monitoring.rules=alerts.yaml": "--set-file",
}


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


def install(api: ControlPlane, *options: str) -> Pod:
    """Run the first three commands of the guide."""
    helm("install", *options)
    kubectl("rollout", "status", "statefulset/milena", "--timeout=400s")
    pod = list_pods(api)["milena-0"]
    pod.execute("milena cluster health")
    settle()
    wait_for_dns(api)
    return pod


def uninstall(api: ControlPlane) -> None:
    assert not any(pod.restarts for pod in list_pods(api).values()), kubectl("get", "pods")
    run(HELM, "uninstall", "milena", "--ignore-not-found")
    wait_until("the pods have stopped", lambda: not list_pods(api), every=1)


def wait_for_dns(api: ControlPlane) -> None:
    """Wait until the test's clients resolve the current addresses, which the cluster's DNS can hide for 30 seconds."""
    expected = {f"{name}.milena-nodes.shop.svc": pod.address for name, pod in list_pods(api).items()}
    expected["milena.shop.svc"] = api.request("services/milena")["spec"]["clusterIP"]
    wait_until(f"DNS has {expected}", lambda: all(run("getent", "ahostsv4", name, status=None).stdout.startswith(f"{address} ")
                                                  for name, address in expected.items()), every=1)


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


def values(_: ControlPlane) -> None:
    with check("the chart passes helm lint, and has the version of the workspace"):
        run(HELM, "lint", "--strict", CHART, IMAGE)
        contains((CHART / "Chart.yaml").read_text(), f"\nversion: {VERSION}\n", f"\nappVersion: {VERSION}\n")
    with check("the API server accepts the objects under strict validation"):
        placement = "image.pullSecrets={pull},storage.className=fast,nodeSelector.disk=ssd,tolerations[0].key=kafka,podAnnotations.a=b"
        placement += (",image.pullPolicy=Always,podLabels.a=b,serviceAccount.create=true,serviceAccount.annotations.a=b,enabled=true"
                      ",priorityClassName=high,extraVolumes[0].name=more,extraVolumes[0].configMap.name=more"
                      ",extraVolumeMounts[0].name=more,extraVolumeMounts[0].mountPath=/more"
                      ",affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey=rack"
                      ",affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].labelSelector.matchLabels.a=b")
        contains(helm("template", "--set", placement), "imagePullPolicy: Always", "a: b", 'serviceAccountName: "milena"', '"high"',
                 '"/more"', '"topologyKey":"rack"', '"topologyKey":"kubernetes.io/hostname"')
        for options in ([], EVERY_FEATURE, ["--set", placement], ["--set=nodes=1,separateWorkers=false,networkPolicy=false"],
                        ["--set=recovery={0,2}"]):
            kubectl("create", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "-f-", stdin=helm("template", *options))
    with check(f"{len(REJECTED)} invalid sets of values are rejected with their reasons"):
        for setting, reason in REJECTED.items():
            contains(helm("template", "--set", setting, status=1), reason)


def single(api: ControlPlane) -> None:
    with check("one node serves a group, the registry, the HTTP API and the console"):
        pod = install(api, "--set=nodes=1,registry.enabled=true,httpApi.enabled=true")
        run("kcat", BOOTSTRAP, "-P", "-tletters", "-K:", stdin="dear:Milena\n")
        contains(run("kcat", BOOTSTRAP, "-Greaders", "-Xauto.offset.reset=earliest", "-c1", "letters").stdout, "Milena")
        assert fetch("http://milena.shop.svc:8081/subjects") == (200, "[]")
        assert fetch("http://milena.shop.svc:8082/topics/letters/raw", "yours")[0] == 200
        with subprocess.Popen(["kubectl", "port-forward", "milena-0", "9555"], stdout=subprocess.DEVNULL) as forward:
            try:
                wait_until("the console responds", lambda: fetch("http://localhost:9555")[0] == 200, seconds=30)
            finally:
                forward.terminate()
        contains(pod.execute("milena config check --env"), "milena.memory.bytes = 1073741824")
        assert fetch(f"http://{pod.address}:9555")[0] == 0
        pod.execute("milena topics create names")
        contains(pod.execute("milena topics delete names"), "cluster: milena-0.milena-nodes.shop.svc:9091")
    with check("a command works as soon as a restarted pod is ready, while DNS has its old address"):
        kubectl("delete", "pod", "milena-0")
        kubectl("rollout", "status", "statefulset/milena")
        kubectl("wait", "--for=condition=Ready", "pod/milena-0", "--timeout=2m")
        pod = list_pods(api)["milena-0"]
        pod.execute("milena cluster health")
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
        assert list_pods(api)["milena-0"].uid == pod.uid
    with check("a reinstallation with TLS keeps the records"):
        uninstall(api)
        install(api, "--set=nodes=1,tls.secret=milena-tls,tls.keystore=tls-combined.pem,console.mode=off")
        assert read(BOOTSTRAP, "-Xsecurity.protocol=SSL", f"-Xssl.ca.location={api.home}/ca.crt") == ["dear"]
    with check("a reinstallation with SASL keeps them, and the console accepts the name of a proxy"):
        uninstall(api)
        install(api, f"--set=nodes=1,{SASL},console.service=true,console.url=https://ops.test/kafka")
        assert read(BOOTSTRAP, "-Xsecurity.protocol=SASL_PLAINTEXT", *login("admin")) == ["dear"]
        contains(fetch("http://milena-console.shop.svc:9555/kafka/login", headers={"Host": "ops.test"})[1], "password")


def growth(api: ControlPlane) -> None:
    with check("the steps from one node to three keep and replicate the records, offsets and schemas"):
        install(api, "--set=nodes=1,registry.enabled=true")
        versions = "http://milena.shop.svc:8081/subjects/letters-value/versions"
        headers = {"Content-Type": "application/json"}
        assert fetch(versions, json.dumps({"schema": '"string"'}), headers)[0] == 200
        consume = ["kcat", BOOTSTRAP, "-Greaders", "-Xauto.offset.reset=earliest", "-c1", "letters"]
        run("kcat", BOOTSTRAP, "-P", "-tletters", "-K:", stdin="dear:Milena\n")
        run(*consume)

        saved = api.home / "milena.yaml"
        saved.write_text(run(HELM, "get", "values", "milena", "--output=yaml").stdout)
        run(HELM, "uninstall", "milena")
        kubectl("wait", "--for=delete", "pod/milena-0", "--timeout=6m")
        contains(helm("install", "--set=nodes=3", status=1), "voters cannot change from 1 to 3")
        kubectl("annotate", "pvc", "data-milena-0", "--overwrite", "milena/nodes=3")
        helm("install", f"--values={saved}", "--set=nodes=3")
        settle()
        wait_for_dns(api)
        pod = list_pods(api)["milena-0"]
        run("kcat", BOOTSTRAP, "-P", "-tletters", "-K:", stdin="yours:Franz\n")
        pod.execute("milena replicate --replication-factor 3 --all-topics --execute")

        contains(pod.execute("milena cluster health --wait 60"), "3 of 3 voters")
        contains(pod.execute("milena configs --describe --entity-type brokers --entity-default"), "min.insync.replicas=2")
        assert pod.get("/health/safe-to-stop")[0] == 200
        assert "ReplicationFactor: 1" not in pod.execute("milena topics --describe")
        assert read(BOOTSTRAP) == ["dear", "yours"]
        contains(run(*consume).stdout, "Franz")
        assert fetch(versions, headers=headers) == (200, "[1]")


def cluster(api: ControlPlane) -> None:
    def evict(name: str, status: int) -> str:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        return kubectl("create", f"--raw=/api/v1/namespaces/shop/pods/{name}/eviction", "-f-", stdin=json.dumps(eviction), status=status)

    outside = f"-b{worker_address(0)}:30090"
    with check("three nodes form a cluster on separate workers, and advertise their node ports"):
        pod = install(api, "--set=external.type=NodePort,external.allowInsecure=true")
        workers = [int(pod.spec["nodeName"].removeprefix("worker-")) for pod in list_pods(api).values()]
        assert len(set(workers)) == 3
        contains(run("kcat", outside, "-L").stdout,
                 *(f"broker {node} at {worker_address(worker)}:3009{node}" for node, worker in enumerate(workers)))
        pod.execute("milena topics --create --topic letters --partitions 3")
    with check("an upgrade under load waits for slow replicas, and loses no record"), load(BOOTSTRAP) as keys, paced_rollout(api):
        # Each node then serves clients for several seconds before it has caught up.
        upgrade(r"--set=config.milena\.replica\.catch\.up\.rate=100000")
        settle()
    with check("an invalid configuration stops only one node, and a rollback repairs it"):
        before = list_pods(api)
        upgrade(r"--set=config.log\.retention\.hours=forever")
        wait_until("node 2 reports the value", lambda: "forever" in kubectl("logs", "milena-2", status=None), every=1)
        upgrade("--dry-run=server")
        run(HELM, "rollback", "milena")
        settle()
        assert all(list_pods(api)[name].uid == before[name].uid for name in ("milena-0", "milena-1"))
    with check("while a node is down, an eviction and an upgrade are refused"):
        kubectl("cordon", "--selector=kubernetes.io/hostname")
        evict("milena-0", status=0)
        kubectl("wait", "statefulset/milena", "--for=jsonpath={.status.readyReplicas}=2")
        contains(evict("milena-1", status=1), "disruption budget")
        contains(upgrade(status=1), "one node is not ready")
        upgrade("--set=allowDegradedUpgrade=true")
        kubectl("uncordon", "--selector=kubernetes.io/hostname")
        settle()
    with check("a node with a new volume replicates the records again"):
        kubectl("delete", "pvc/data-milena-1", "pod/milena-1")
        settle()
        wait_for_dns(api)
        pod.execute("milena cluster health --wait 60")
        pod.execute("milena elect-leaders --election-type preferred --all-topic-partitions")
        assert read(outside) == keys
    with check("the volumes of three nodes are refused for one, and are kept in a reinstallation with SASL"):
        uninstall(api)
        contains(helm("install", "--set=nodes=1", status=1), "voters cannot change from 3 to 1")
        install(api, "--set", SASL)
        assert read(BOOTSTRAP, "-Xsecurity.protocol=SASL_PLAINTEXT", *login("admin")) == keys


def recovery(api: ControlPlane) -> None:
    with check("after two of three volumes are lost, the steps of the guide recover the quorum with all records"):
        pod = install(api, "--set", SASL)
        client = [BOOTSTRAP, "-Xsecurity.protocol=SASL_PLAINTEXT", *login("admin")]
        pod.execute("milena topics create letters --partitions 3")
        keys = [f"{number:04}" for number in range(1000)]
        run("kcat", *client, "-P", "-tletters", "-K:", stdin="".join(f"{key}:a\n" for key in keys))
        kubectl("delete", "pvc/data-milena-0", "pvc/data-milena-1", "pod/milena-0", "pod/milena-1")
        wait_until("node 2 has no quorum", lambda: "has no leader" in kubectl("logs", "milena-2"), every=2)

        guide = (ROOT / "docs/operations/kubernetes.md").read_text().partition("## Recovering the quorum")[2]
        steps = "".join(re.findall(r"```sh\n(.*?)```", guide, re.DOTALL)).replace("helm ", f"{HELM} ")
        contains(run("bash", "-ec", steps, stdin="yes\n", cwd=ROOT, seconds=900).text, "Node 2 is now the only voter", "3 of 3 voters")
        settle()
        wait_for_dns(api)
        assert read(*client) == keys


def brokers(api: ControlPlane) -> None:
    with check("two brokers join three voters, without a restart of those"):
        pod = install(api, "--set=separateWorkers=false,external.type=NodePort,external.allowInsecure=true,external.firstNodePort=30098")
        pod.execute("milena topics create letters --partitions 10")
        upgrade("--set=nodes=5")
        settle()
        assert list_pods(api)["milena-0"].uid == pod.uid
        contains(pod.execute("milena cluster health --wait 60"), "3 of 3 voters")
        assert re.search(r"broker 4 at \S+:30102", run("kcat", f"-b{worker_address(0)}:30098", "-L").stdout)
    with check("a broker leaves only after it is decommissioned, and no record is lost"), load(BOOTSTRAP):
        pod.execute("milena balance --execute")
        contains(upgrade("--set=nodes=4", status=1), "milena brokers decommission --id 4")
        pod.execute("milena brokers decommission --id 4 --execute")
        kubectl("annotate", "pvc", "data-milena-4", "milena/decommissioned=true")
        upgrade("--set=nodes=4")
        wait_until("the pod has stopped", lambda: "milena-4" not in list_pods(api))
        pod.execute("milena cluster health --wait 60")
    with check("its id returns with a new volume"):
        contains(upgrade("--set=nodes=5", status=1), "kubectl delete pvc data-milena-4")
        kubectl("delete", "pvc", "data-milena-4")
        upgrade("--set=nodes=5")
        settle()
        contains(run("kcat", BOOTSTRAP, "-L").stdout, "5 brokers")
    with check("five voters form a cluster"):
        contains(upgrade("--set=voters=5", status=1), "voters cannot change from 3 to 5")
        uninstall(api)
        kubectl("delete", "pvc", "--all")
        contains(install(api, "--set=separateWorkers=false,nodes=5,voters=5").execute("milena cluster health"), "5 of 5 voters")


def released_chart(home: Path, commit: str) -> Path:
    return releases.extract(commit, home / commit, "deploy/helm") / "deploy/helm/milena"


def earlier(api: ControlPlane) -> None:
    client = [BOOTSTRAP, "-Xsecurity.protocol=SSL", f"-Xssl.ca.location={api.home}/ca.crt"]
    with check("the chart and the image of 0.3.0 are upgraded under load, with their values and volumes"):
        run(HELM, "install", "milena", released_chart(api.home, releases.PREVIOUS), IMAGE, "--set=tls.secret=milena-tls")
        settle()
        wait_for_dns(api)
        pod = list_pods(api)["milena-0"]
        contains(pod.execute("milena --version"), "0.3.0")
        pod.execute("milena topics create letters --partitions 3")
        with load(*client), paced_rollout(api):
            upgrade(f"--set=image.tag={VERSION}")
            settle()
        contains(pod.execute("milena --version"), VERSION)
        pod.execute("milena features upgrade --feature milena.metadata.version=7")


def subchart(api: ControlPlane) -> None:
    parent = api.home / "parent"
    (parent / "charts").mkdir(parents=True)
    dependency = {"name": "milena", "version": "*", "condition": "milena.enabled"}
    (parent / "Chart.yaml").write_text(json.dumps({"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}))
    options = ["milena", parent, f"--set=milena.image.repository=milena,milena.image.tag={VERSION},milena.nodes=1"]
    with check("a subchart of 0.2.0 keeps its name and its records"):
        shutil.copytree(released_chart(api.home, "4812f578"), parent / "charts/milena")
        run(HELM, "install", *options)
        settle()
        wait_for_dns(api)
        run("kcat", BOOTSTRAP, "-P", "-tletters", "-K:", stdin="dear:Milena\n")
        shutil.copytree(CHART, parent / "charts/milena", dirs_exist_ok=True)
        run(HELM, "upgrade", *options, "--set=milena.enabled=true")
        settle()
        wait_for_dns(api)
        assert read(BOOTSTRAP) == ["dear"]
        contains(run(HELM, "upgrade", *options, "--set=milena.fullnameOverride=other", status=1).text, "cannot rename milena")
    with check("a new subchart leaves the release's name to its parent"):
        objects = run(HELM, "template", "shop", *options[1:], "--set=milena.enabled=true").stdout
        assert "\n  name: shop-milena\n" in objects and "\n  name: shop\n" not in objects, objects


def secure(api: ControlPlane) -> None:
    home = api.home
    tls = ssl.create_default_context(cafile=home / "ca.crt")
    # From Python 3.13, the default requires extensions that `openssl req` does not add.
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    protocol = ["-Xsecurity.protocol=SASL_SSL", f"-Xssl.ca.location={home}/ca.crt"]
    outside = ["-bkafka-0.test:9094", *protocol]
    with check("three nodes start with every feature, each with the rack of its zone"):
        pod = install(api, *EVERY_FEATURE)
        configs = "".join(pod.execute("milena config check --env") for pod in list_pods(api).values())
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
        for pod in list_pods(api).values():
            assert monitor["spec"]["selector"]["matchLabels"].items() <= pod.labels.items()
            (endpoint,) = monitor["spec"]["podMetricsEndpoints"]
            contains(pod.get(endpoint["path"], endpoint["port"])[1], "kafka_server_kafkaserver_brokerstate")

    def serves(pod: Pod, pem: str) -> bool:
        ports = (8081, 9091, 9092, 9093, 9094, 9555)
        is_trusted = pod.execute("cat /etc/milena/tls/ca.crt") == (home / "ca.crt").read_text()
        return is_trusted and {ssl.get_server_certificate((pod.address, port)) for port in ports} == {pem}

    def replace_secrets(issuer: str, *trusted: str) -> None:
        """Each pod must still reach the others over new connections, whether or not they have the change."""
        store_secrets(home, issuer, trusted)
        renewed = (home / "tls.crt").read_text()
        for pod in list_pods(api).values():
            wait_until("all ports serve it", functools.partial(serves, pod, renewed), every=2)
            assert pod.execute("milena broker-api-versions").count("(id: ") == 3

    with check("a renewed certificate is served without a restart"):
        replace_secrets("first-ca", "first-ca")
    with check("the steps that replace the CA, and a restart, lose no record under load from outside"):
        replace_secrets("first-ca", "first-ca", "second-ca")
        with load(*outside, *login("alice")), paced_rollout(api):
            replace_secrets("second-ca", "first-ca", "second-ca")
            replace_secrets("second-ca", "second-ca")
            kubectl("rollout", "restart", "statefulset/milena")
            settle()
        tls.load_verify_locations(home / "ca.crt")
    with check("a reinstallation with a new password for the nodes keeps the schema"):
        uninstall(api)
        kubectl("patch", "secret", "milena-users", "-p", json.dumps({"stringData": {"node": secrets.token_hex()}}))
        install(api, *EVERY_FEATURE)
        assert fetch(versions, headers=headers, tls=tls) == (200, "[1]")


def abort(failure: threading.ExceptHookArgs) -> None:
    threading.__excepthook__(failure)
    os._exit(1)


SCENARIOS: dict[str, Callable[[ControlPlane], None]] = {scenario.__name__: scenario for scenario in (
    values, single, growth, cluster, recovery, brokers, earlier, subchart, secure)}


def run_all(engine: Engine, names: Sequence[str]) -> None:
    threading.excepthook = abort
    images = [f"milena:{VERSION}"]
    if "earlier" in names:
        source = releases.extract(releases.PREVIOUS, engine.state / "previous", "Containerfile", "config/container")
        engine.build(PREVIOUS_IMAGE, source, releases.previous_binary())
        images.append(PREVIOUS_IMAGE)
    with check(f"Kubernetes starts with {len(ZONES)} workers"):
        api = start_cluster(engine, *images)
    store_secrets(api.home)
    for name in names:
        print(f"== {name}")
        try:
            SCENARIOS[name](api)
        finally:
            save_logs(api)
        uninstall(api)
        kubectl("delete", "pvc", "--all")
