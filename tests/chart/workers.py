"""A substitute for the kubelet, the cluster's DNS, its node ports and its volume provisioner.

Each scheduled pod becomes a process with a new loopback address. Its command and environment are not rewritten: bubblewrap
puts its volumes at their paths. Kubernetes' own controllers decide when a pod stops, from the probes that are reported here.
"""
import base64
import contextlib
import itertools
import json
import os
import re
import select
import signal
import socket
import ssl
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable

from control_plane import NAMESPACE, ControlPlane, Object, create
from harness import Process, milena_binary, run

HOST_IP = "127.0.0.1"


def fetch(url: str, body: str = "", headers: dict[str, str] | None = None, tls: ssl.SSLContext | None = None) -> tuple[int, str]:
    """Return the status and the body of a response. The status is 0 if there is none."""
    try:
        with urllib.request.urlopen(urllib.request.Request(url, body.encode() or None, headers or {}), timeout=20, context=tls) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)


class Pod(Process):
    def __init__(self, api: ControlPlane, manifest: Object, address: str) -> None:
        name = manifest["metadata"]["name"]
        super().__init__(name, api.home / f"{name}.log")
        self.api = api
        self.labels = manifest["metadata"]["labels"]
        self.spec = manifest["spec"]
        self.container = self.spec["containers"][0]
        self.address = address
        self.home = api.home / address
        self.created_at = time.monotonic()
        self.probed_at = 0.0
        self.ready = False
        self.stopping = False

    def environment(self) -> dict[str, str]:
        fields = {f"metadata.labels['{key}']": value for key, value in self.labels.items()}
        fields |= {"status.podIP": self.address, "status.hostIP": HOST_IP}
        variables = {"PATH": "/opt/bin"}
        for entry in self.container["env"]:
            if "resourceFieldRef" in entry.get("valueFrom", {}):
                value = str(int(self.container["resources"]["requests"]["memory"].removesuffix("Gi")) << 30)
            elif "valueFrom" in entry:
                value = fields.get(entry["valueFrom"]["fieldRef"]["fieldPath"], "")
            else:
                value = re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], entry.get("value", ""))
            variables[entry["name"]] = value
        return variables

    def write_volumes(self) -> None:
        """Create the volumes, or update them as the kubelet does: each file is a link into `..data`, which is replaced."""
        for volume in self.spec["volumes"]:
            directory = self.home / volume["name"]
            files: dict[str, str] = {}
            if "secret" in volume:
                data = self.api.request(f"secrets/{volume['secret']['secretName']}")["data"]
                files = {name: base64.b64decode(text).decode() for name, text in data.items()}
            elif "configMap" in volume:
                files = self.api.request(f"configmaps/{volume['configMap']['name']}")["data"]
            version = directory / f"..{time.time_ns()}"
            version.mkdir(parents=True)
            for name, text in files.items():
                (version / name).write_text(text)
                if not (directory / name).is_symlink():
                    (directory / name).symlink_to(f"..data/{name}")
            (directory / "..next").symlink_to(version.name)
            (directory / "..next").replace(directory / "..data")

    def sandbox(self) -> list[object]:
        words: list[object] = ["bwrap", "--unshare-user", "--uid", self.spec["securityContext"]["runAsUser"], "--unshare-pid", "--as-pid-1",
                               "--proc", "/proc", "--dev", "/dev", "--ro-bind", milena_binary(), "/opt/bin/milena", "--clearenv"]
        for path in ("/usr", "/lib", "/lib64", "/etc/hosts"):
            words += ["--ro-bind-try", path, path]
        volumes = {volume["name"]: volume for volume in self.spec["volumes"]}
        for mount in self.container["volumeMounts"]:
            source = self.home / mount["name"]
            if claim := volumes[mount["name"]].get("persistentVolumeClaim"):
                source = self.api.home / self.api.request(f"persistentvolumeclaims/{claim['claimName']}")["spec"]["volumeName"]
            words += ["--ro-bind" if mount.get("readOnly") else "--bind", source, mount["mountPath"]]
        for variable in self.environment().items():
            words += ["--setenv", *variable]
        return [*words, "--remount-ro", "/"]

    def start(self) -> None:
        self.write_volumes()
        with open(self.home / "info", "w") as info:
            self.launch([*self.sandbox(), "--info-fd", info.fileno(), *self.container["command"]], pass_fds=[info.fileno()])

    def terminate(self) -> None:
        self.stopping = True
        self.ready = False
        if not self.has_exited():
            os.kill(json.loads((self.home / "info").read_text())["child-pid"], signal.SIGTERM)

    def execute(self, command: str) -> str:
        """Run a command with the pod's environment and volumes, like `kubectl exec`."""
        return run(*self.sandbox(), *command.split(), seconds=180).text

    def get(self, target: Object) -> tuple[int, str]:
        """Request the named port and the path of a probe or a metrics endpoint."""
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        return fetch(f"http://{self.address}:{ports[target['port']]}{target['path']}")

    def probe(self) -> None:
        probe = self.container["readinessProbe"]
        # A starting pod is probed continuously, because the kubelet's first probe can come at any moment.
        if self.ready and time.monotonic() < self.probed_at + probe["periodSeconds"]:
            return
        self.probed_at = time.monotonic()
        status, _ = self.get(probe["httpGet"])
        assert status == 0 or self.get(self.container["livenessProbe"]["httpGet"])[0] == 200, f"{self.name} is not live"
        if self.ready != (status == 200):
            self.ready = status == 200
            condition = {"type": "Ready", "status": str(self.ready), "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
            self.api.request(f"pods/{self.name}/status", "PATCH", {"status": {"phase": "Running", "conditions": [condition]}})


class Workers:
    def __init__(self, api: ControlPlane) -> None:
        self.api = api
        self.pods: dict[str, Pod] = {}
        # The seconds between the scheduling of a pod and its start.
        self.start_delay = 0.0
        self.expects_exit = False
        self.on_ready: Callable[[Pod], None] | None = None
        self.before_stop: Callable[[Pod], None] | None = None
        self.addresses = (f"127.0.1.{number}" for number in itertools.count(1))
        self.node_ports: dict[int, tuple[str, int]] = {}
        self.stopped = threading.Event()
        self.thread = threading.Thread(target=self.reconcile, daemon=True)
        self.thread.start()

    def stop(self) -> None:
        self.stopped.set()
        self.thread.join()

    def reconcile(self) -> None:
        while not self.stopped.wait(0.5):
            for claim in self.api.request("persistentvolumeclaims")["items"]:
                self.provision(claim)
            for manifest in self.api.request("pods")["items"]:
                if "nodeName" in manifest["spec"]:
                    self.advance(manifest)
            self.publish_services()

    def provision(self, claim: Object) -> None:
        directory = self.api.home / f"volume-{claim['metadata']['uid']}"
        if not directory.exists():
            directory.mkdir()
            # A new ext4 volume has this directory, which the broker's user may be unable to read.
            (directory / "lost+found").mkdir(mode=0)
            spec = claim["spec"]
            create("PersistentVolume", directory.name, spec={
                "capacity": spec["resources"]["requests"], "accessModes": spec["accessModes"], "storageClassName": spec["storageClassName"],
                "hostPath": {"path": str(directory)}, "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")}})

    def advance(self, manifest: Object) -> None:
        name = manifest["metadata"]["name"]
        if name not in self.pods:
            self.pods[name] = Pod(self.api, manifest, next(self.addresses))
        pod = self.pods[name]
        if "deletionTimestamp" not in manifest["metadata"]:
            if pod.process:
                assert self.expects_exit or not pod.has_exited(), f"{name} exited: {pod.output()[-1000:]}"
                was_ready = pod.ready
                pod.probe()
                if self.on_ready and pod.ready and not was_ready:
                    self.on_ready(pod)
            elif time.monotonic() >= pod.created_at + self.start_delay:
                pod.start()
        elif not pod.stopping:
            if self.before_stop:
                self.before_stop(pod)
            pod.terminate()
        elif pod.has_exited():
            assert self.expects_exit or not pod.process or pod.process.returncode == 0, f"{name} failed: {pod.output()[-1000:]}"
            self.api.request(f"pods/{name}?gracePeriodSeconds=0", "DELETE")
            del self.pods[name]

    def publish_services(self) -> None:
        """Resolve each Service to its pods. The annotation `hostname` names a load balancer."""
        lines = ["127.0.0.1 localhost"]
        for service, pod in itertools.product(self.api.request("services")["items"], self.pods.values()):
            spec = service["spec"]
            name = service["metadata"]["name"]
            if not (spec["selector"].items() <= pod.labels.items() and (pod.ready or spec.get("publishNotReadyAddresses"))):
                continue
            lines.append(f"{pod.address} {name}.{NAMESPACE}.svc")
            if spec["clusterIP"] == "None" and pod.spec["subdomain"] == name:
                lines.append(f"{pod.address} {pod.name}.{name}.{NAMESPACE}.svc")
            elif spec["type"] == "LoadBalancer":
                lines.append(f"{pod.address} {service['metadata']['annotations']['hostname']}")
            elif spec["type"] == "NodePort":
                port = spec["ports"][0]
                if port["nodePort"] not in self.node_ports:
                    threading.Thread(target=self.accept, args=[port["nodePort"]], daemon=True).start()
                self.node_ports[port["nodePort"]] = (pod.address, port["targetPort"])
        # The file is overwritten at a constant size, so that no reader finds it empty.
        with open(self.api.home / "hosts", "r+") as hosts:
            hosts.write("\n".join(lines).ljust(4096, "\n"))

    def accept(self, port: int) -> None:
        with socket.create_server((HOST_IP, port)) as listener:
            while True:
                threading.Thread(target=self.forward, args=[listener.accept()[0], port], daemon=True).start()

    def forward(self, client: socket.socket, port: int) -> None:
        with contextlib.suppress(OSError), client, socket.create_connection(self.node_ports[port]) as server:
            while True:
                for source in select.select([client, server], [], [])[0]:
                    if not (data := source.recv(65536)):
                        return
                    (server if source is client else client).sendall(data)
