"""The workers of a Kubernetes cluster, each with a kubelet and a containerd, and their network, DNS and volumes."""
import atexit
import json
import threading
from pathlib import Path

import isolation
from control_plane import ADDRESS, NAMESPACE, SERVICES, ControlPlane, Object, create, kubectl
from docker_engine import Engine, docker
from harness import Process, run, wait_until

# Three zones for three racks, and one more worker for a drain.
ZONES = "abcc"
PAUSE_IMAGE = "docker.io/library/pause:1"
PAUSE_SOURCE = """#include <signal.h>
#include <unistd.h>
static void stop(int number) { _exit(0); }
int main(void) { signal(SIGTERM, stop); for (;;) pause(); }
"""
CONTAINERD = """version = 2
root = "{home}/containerd"
state = "/run/{name}"
grpc.address = "/run/{name}/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
restrict_oom_score_adj = true
disable_apparmor = true
disable_hugetlb_controller = true
cni = {{ bin_dir = "/usr/lib/cni", conf_dir = "{home}/cni" }}
"""
# As in a default installation, a missing or old address lasts 30 seconds. The rewrite stands for a load balancer's name.
COREDNS = r""".:53 {{
    bind {address}
    rewrite stop name regex ^kafka-(\d)\.test\.$ milena-external-{{1}}.{namespace}.svc.cluster.local. answer auto
    kubernetes cluster.local {{
        kubeconfig kubeconfig
        ttl 30
    }}
    cache 30
    template ANY ANY test svc {{
        rcode NXDOMAIN
    }}
}}
"""


def worker_address(number: int) -> str:
    return f"10.244.0.{10 + number}"


def create_network() -> None:
    # Without a fixed address, the bridge would take that of a pod, and lose it with the pod.
    commands = ["link add cni0 address 02:00:00:00:00:01 type bridge", f"address add {ADDRESS}/16 dev cni0", "link set cni0 up",
                f"route add {SERVICES} dev cni0", *(f"address add {worker_address(number)}/32 dev cni0" for number in range(len(ZONES)))]
    for command in commands:
        run("ip", *command.split())
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    Path("/etc/resolv.conf").write_text(f"nameserver {ADDRESS}\nsearch cluster.local\noptions ndots:5\n")


def save_images(engine: Engine, *images: str) -> Path:
    """Return an archive of the images, and of the one that holds a pod's namespaces."""
    root = engine.state / "pause"
    root.mkdir()
    run("cc", "-static", "-xc", "-", "-o", root / "pause", stdin=PAUSE_SOURCE)
    run("tar", "-cf", f"{root}.tar", "-C", root, "pause")
    docker("import", '--change=ENTRYPOINT ["/pause"]', f"{root}.tar", PAUSE_IMAGE)
    docker("save", "--output", engine.state / "images.tar", PAUSE_IMAGE, *images)
    return engine.state / "images.tar"


def start_worker(api: ControlPlane, number: int, images: Path) -> None:
    name = f"worker-{number}"
    home = api.home / isolation.STATE / name
    for directory in ("cni", "kubelet", "log"):
        (home / directory).mkdir(parents=True)
    pods = {"subnet": "10.244.0.0/16", "rangeStart": f"10.244.{number + 1}.1", "rangeEnd": f"10.244.{number + 1}.254", "gateway": ADDRESS}
    addresses = {"type": "host-local", "dataDir": f"{home}/addresses", "ranges": [[pods]], "routes": [{"dst": "0.0.0.0/0"}]}
    (home / "cni/bridge.conflist").write_text(json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [
        {"type": "bridge", "bridge": "cni0", "hairpinMode": True, "ipam": addresses}]}))
    (home / "containerd.toml").write_text(CONTAINERD.format(home=home, name=name, pause=PAUSE_IMAGE))
    socket = Path(f"/run/{name}/containerd.sock")
    (home / "kubelet.json").write_text(json.dumps({
        "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "address": worker_address(number),
        "containerRuntimeEndpoint": f"unix://{socket}", "cgroupRoot": f"/{name}", "cgroupDriver": "cgroupfs", "oomScoreAdj": 0,
        "healthzPort": 0, "failSwapOn": False, "resolvConf": "", "clusterDNS": [ADDRESS], "clusterDomain": "cluster.local",
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}}, "authorization": {"mode": "AlwaysAllow"},
        # A deleted image could not be pulled again.
        "imageGCHighThresholdPercent": 100, "evictionHard": {"nodefs.available": "1%", "imagefs.available": "1%"},
        # Pods see a changed Secret sooner than after the usual minute.
        "syncFrequency": "5s"}))
    isolation.create_cgroups(isolation.hierarchies().values(), name)
    # Both daemons must see the same mounts.
    script = f"""mount --make-rshared / && mkdir -p /var/lib/kubelet && mount --bind kubelet /var/lib/kubelet && mount --bind log /var/log
        containerd --config containerd.toml &
        exec kubelet --config=kubelet.json --kubeconfig=$KUBECONFIG --hostname-override={name} --node-ip={worker_address(number)} \\
            --node-labels=topology.kubernetes.io/zone={ZONES[number]} --housekeeping-interval=1m"""
    Process(name, api.home / f"{name}.log").launch(["unshare", "--mount", "sh", "-c", script], cwd=home)
    wait_until(f"{socket} exists", socket.exists)
    run("ctr", "--address", socket, "--namespace=k8s.io", "images", "import", images, seconds=300)


def start_services(api: ControlPlane) -> None:
    """Start kube-proxy and the cluster's DNS. The former exits if its node registers later."""
    api.launch("""kube-proxy --kubeconfig=kubeconfig --hostname-override=worker-0 --masquerade-all --oom-score-adj=0
        --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0""")
    (api.home / "Corefile").write_text(COREDNS.format(address=ADDRESS, namespace=NAMESPACE))
    api.launch("coredns")


def provision(api: ControlPlane, claim: Object) -> None:
    """Give a claim a local volume that every worker can mount. A `hostPath` volume would ignore `fsGroup`."""
    directory = api.home / isolation.STATE / f"volume-{claim['metadata']['uid']}"
    if directory.exists():
        return
    # A new ext4 volume has this directory.
    (directory / "lost+found").mkdir(mode=0o700, parents=True)
    spec = claim["spec"]
    anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    create("PersistentVolume", directory.name, spec={
        "capacity": spec["resources"]["requests"], "accessModes": spec["accessModes"], "storageClassName": spec["storageClassName"],
        "local": {"path": str(directory)}, "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
        "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")}})


def start_provisioner(api: ControlPlane) -> None:
    stopped = threading.Event()

    def keep_provisioning() -> None:
        while not stopped.wait(1):
            for claim in api.request("persistentvolumeclaims")["items"]:
                provision(api, claim)
    thread = threading.Thread(target=keep_provisioning, daemon=True)
    thread.start()
    # These run in reverse order, and before the API server is killed.
    atexit.register(thread.join)
    atexit.register(stopped.set)


def start_cluster(engine: Engine, *images: str) -> ControlPlane:
    """Start a control plane and its workers, with images of `engine`, which is then stopped."""
    archive = save_images(engine, *images)
    engine.daemon.stop()
    create_network()
    api = ControlPlane(engine.home)
    for number in range(len(ZONES)):
        start_worker(api, number, archive)
    wait_until(lambda: kubectl("get", "nodes"), lambda: kubectl("get", "nodes").count(" Ready ") == len(ZONES), every=1)
    start_services(api)
    start_provisioner(api)
    return api
