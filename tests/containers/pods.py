"""Inspects the chart's pods, and observes their rollouts."""
import contextlib
import ssl
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator

from control_plane import ControlPlane, Object, kubectl
from harness import run


def fetch(url: str, body: str = "", headers: dict[str, str] | None = None, tls: ssl.SSLContext | None = None) -> tuple[int, str]:
    """Return the status and the body of a response. The status is 0 if there is none."""
    try:
        with urllib.request.urlopen(urllib.request.Request(url, body.encode() or None, headers or {}), timeout=5, context=tls) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)


class Pod:
    """A pod as it was when it was listed."""

    def __init__(self, manifest: Object) -> None:
        metadata, status = manifest["metadata"], manifest["status"]
        self.name: str = metadata["name"]
        self.uid: str = metadata["uid"]
        self.labels: dict[str, str] = metadata["labels"]
        self.spec: Object = manifest["spec"]
        self.address: str = status.get("podIP", "")
        self.is_stopping = "deletionTimestamp" in metadata
        self.is_ready = any(condition["type"] == "Ready" and condition["status"] == "True" for condition in status.get("conditions", ()))
        self.restarts: int = sum(container["restartCount"] for container in status.get("containerStatuses", ()))

    def execute(self, command: str) -> str:
        return run("kubectl", "exec", self.name, "--", *command.split(), seconds=300).text

    def get(self, path: str, port_name: str = "http") -> tuple[int, str]:
        ports = {port["name"]: port["containerPort"] for port in self.spec["containers"][0]["ports"]}
        return fetch(f"http://{self.address}:{ports[port_name]}{path}")


def list_pods(api: ControlPlane) -> dict[str, Pod]:
    return {manifest["metadata"]["name"]: Pod(manifest) for manifest in api.request("pods")["items"]}


def save_logs(api: ControlPlane) -> None:
    (api.home / "objects.log").write_text(kubectl("get", "pods,pvc,events", "-owide"))
    for name in list_pods(api):
        (api.home / f"{name}.log").write_text(kubectl("logs", name, status=None))


@contextlib.contextmanager
def paced_rollout(api: ControlPlane) -> Iterator[None]:
    """Observe a rollout that ends within the block. Each node must be safe to stop when it is stopped, and in sync when it is ready."""
    before = list_pods(api)
    verdicts: dict[str, tuple[int, str]] = {}
    checked = {pod.uid for pod in before.values()}
    done = threading.Event()

    def observe() -> None:
        latest = {pod.uid: pod.get("/health/safe-to-stop") for pod in list_pods(api).values() if pod.is_ready and not pod.is_stopping}
        # A verdict counts only if the pod was still running afterwards.
        for pod in list_pods(api).values():
            if pod.uid in latest and not pod.is_stopping:
                verdicts[pod.uid] = latest[pod.uid]
            if pod.is_ready and pod.uid not in checked:
                checked.add(pod.uid)
                lagging = pod.execute("milena topics --describe --under-replicated-partitions")
                assert "letters" not in lagging, f"{pod.name} is ready before it has caught up:\n{lagging}"

    def keep_observing() -> None:
        while not done.wait(0.5):
            observe()
    observe()
    observer = threading.Thread(target=keep_observing, daemon=True)
    observer.start()
    yield
    done.set()
    observer.join()
    assert len(checked) == 2 * len(before), "not every pod was replaced once"
    assert all(verdicts[pod.uid][0] == 200 for pod in before.values()), verdicts
