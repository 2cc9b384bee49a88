"""etcd and Kubernetes' API server, controllers and scheduler."""
import json
import os
import secrets
import ssl
import urllib.request
from pathlib import Path
from typing import Any

import isolation
from harness import Process, run, wait_until

Object = dict[str, Any]
ADDRESS = "10.244.0.1"
SERVICES = "10.96.0.0/16"
SERVER = f"https://{ADDRESS}:6443"
NAMESPACE = "shop"


def kubectl(*arguments: object, status: int | None = 0, stdin: str | None = None) -> str:
    return run("kubectl", *arguments, status=status, stdin=stdin, seconds=600).text


def create(kind: str, name: str, **fields: object) -> None:
    """Create an object, or replace its fields."""
    kubectl("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}))


def certificate(stem: Path, names: str, *options: object) -> None:
    """Write STEM.key and STEM.crt. The certificate is self-signed unless the options name a CA."""
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={stem.name}", "-addext", f"subjectAltName={names}",
        "-keyout", f"{stem}.key", "-out", f"{stem}.crt", *options)


class ControlPlane:
    def __init__(self, home: Path) -> None:
        self.home = home
        self.token = secrets.token_hex()
        certificate(home / "api", f"IP:{ADDRESS}")
        self.tls = ssl.create_default_context(cafile=home / "api.crt")
        (home / "tokens").write_text(f"{self.token},test,test,system:masters\n")
        os.environ["KUBECONFIG"] = str(home / "kubeconfig")
        kubectl("config", "set-cluster", "test", f"--server={SERVER}", f"--certificate-authority={home}/api.crt")
        kubectl("config", "set-credentials", "test", f"--token={self.token}")
        kubectl("config", "set-context", "test", "--cluster=test", "--user=test", f"--namespace={NAMESPACE}")
        kubectl("config", "use-context", "test")

        self.launch(f"etcd --data-dir={isolation.STATE}/etcd --unsafe-no-fsync")
        self.launch(f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address={ADDRESS} --advertise-address={ADDRESS}
            --service-cluster-ip-range={SERVICES} --token-auth-file=tokens --kubelet-preferred-address-types=InternalIP
            --tls-cert-file=api.crt --tls-private-key-file=api.key --service-account-issuer=test
            --service-account-key-file=api.key --service-account-signing-key-file=api.key
            --feature-gates=PodTopologyLabelsAdmission=true""")
        wait_until("the API server is ready", lambda: kubectl("get", "--raw=/readyz", status=None) == "ok", every=1)
        common = "--kubeconfig=kubeconfig --leader-elect=false --secure-port=0"
        self.launch(f"kube-controller-manager {common} --pvclaimbinder-sync-period=1s")
        self.launch(f"kube-scheduler {common}")
        populate()

    def launch(self, command: str) -> None:
        words = command.split()
        Process(words[0], self.home / f"{words[0]}.log").launch(words, cwd=self.home)

    def request(self, path: str, method: str = "GET", body: Object | None = None) -> Any:
        """Send a request for a core resource in the namespace. Polling with kubectl would take much more CPU."""
        content_type = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        request = urllib.request.Request(f"{SERVER}/api/v1/namespaces/{NAMESPACE}/{path}", json.dumps(body).encode() if body else None,
                                         {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}, method=method)
        with urllib.request.urlopen(request, context=self.tls, timeout=30) as response:
            return json.load(response)


def populate() -> None:
    kubectl("create", "namespace", NAMESPACE)
    kubectl("label", "namespace", NAMESPACE, "pod-security.kubernetes.io/enforce=restricted")
    create("StorageClass", "standard", apiVersion="storage.k8s.io/v1", provisioner="test", allowVolumeExpansion=True)
    kubectl("annotate", "storageclass", "standard", "storageclass.kubernetes.io/is-default-class=true")
    # These substitutes for the Prometheus Operator's definitions accept any fields.
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind in ("PodMonitor", "PrometheusRule"):
        plural = f"{kind.lower()}s"
        create("CustomResourceDefinition", f"{plural}.monitoring.coreos.com", apiVersion="apiextensions.k8s.io/v1", spec={
            "group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}]})
