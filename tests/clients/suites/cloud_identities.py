"""The identities of Google Cloud and Azure, against a server on loopback that issues tokens and records who uses the bucket."""
import base64
import http.server
import json
import os
import pathlib
import threading
import time
import urllib.parse

import harness
from checks import check, equal, finish, has, true

authorizations: list[str] = []
token_requests: list[tuple[str, dict[str, str]]] = []


class Cloud(http.server.BaseHTTPRequestHandler):
    def respond(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        form = self.rfile.read(int(self.headers["Content-Length"])).decode()
        token_requests.append((self.path, dict(urllib.parse.parse_qsl(form))))
        self.respond(200, b'{"access_token": "issued", "expires_in": 3600}')

    def do_GET(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        if url.path.endswith("/token"):
            token_requests.append((url.path, {**dict(urllib.parse.parse_qsl(url.query)), **self.headers}))
            token = {"access_token": "of-instance", "expires_in": 3600, "expires_on": str(int(time.time()) + 3600)}
            return self.respond(200, json.dumps(token).encode())
        authorizations.append(self.headers["Authorization"])
        self.respond(403, b"")

    def log_message(self, *_: object) -> None:
        pass


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Cloud)
threading.Thread(target=server.serve_forever, daemon=True).start()
URL = f"http://127.0.0.1:{server.server_port}"
GCS = ["rsm.config.storage.gcs.bucket.name=b", f"rsm.config.storage.gcs.endpoint.url={URL}"]
AZURE = ["rsm.config.storage.azure.container.name=c", "rsm.config.storage.azure.account.name=a",
         f"rsm.config.storage.azure.endpoint.url={URL}", "milena.tier.credentials=web-identity"]


def use_bucket(settings: list[str], **variables: str) -> str:
    authorizations.clear()
    pathlib.Path("server.properties").write_text("\n".join(["remote.log.storage.system.enable=true", *settings]))
    command = ["env", "-i", *(f"{name}={value}" for name, value in variables.items()), harness.milena_binary()]
    return harness.run(*command, "storage", "verify", "--bucket", "server.properties", status=None).text


with check("GOOGLE_APPLICATION_CREDENTIALS names the service account"):
    key = harness.run("openssl", "genpkey", "-algorithm", "RSA").stdout
    account = {"type": "service_account", "private_key": key, "private_key_id": "1", "client_email": "broker@example.test"}
    pathlib.Path("account.json").write_text(json.dumps(account))
    for source in ("milena.tier.credentials=environment", "rsm.config.storage.gcs.credentials.default=true"):
        output = use_bucket([*GCS, source], GOOGLE_APPLICATION_CREDENTIALS=os.path.abspath("account.json"))
        true(authorizations, output)
        equal(json.loads(base64.urlsafe_b64decode(authorizations[0].split(".")[1] + "=="))["sub"], account["client_email"])

with check("Azure Workload Identity exchanges the pod's token"):
    pathlib.Path("token").write_text("projected")
    output = use_bucket(AZURE, AZURE_CLIENT_ID="client", AZURE_TENANT_ID="tenant", AZURE_FEDERATED_TOKEN_FILE=os.path.abspath("token"),
                        AZURE_AUTHORITY_HOST=f"{URL}/")
    equal(set(authorizations), {"Bearer issued"}, output)
    path, form = token_requests[0]
    equal((path, form["client_id"], form["client_assertion"]), ("/tenant/oauth2/v2.0/token", "client", "projected"))

with check("Google's instance credentials ignore a gcloud login, and one token serves all requests"):
    token_requests.clear()
    pathlib.Path(".config/gcloud").mkdir(parents=True)
    pathlib.Path(".config/gcloud/application_default_credentials.json").write_text(json.dumps(account))
    host = URL.removeprefix("http://")
    output = use_bucket([*GCS, "milena.tier.credentials=instance"], HOME=os.getcwd(), GCE_METADATA_HOST=host, GCE_METADATA_IP=host)
    equal(set(authorizations), {"Bearer of-instance"}, output)
    equal([(path, {name.lower(): value for name, value in fields.items()}["metadata-flavor"]) for path, fields in token_requests],
          [("/computeMetadata/v1/instance/service-accounts/default/token", "Google")])

with check("AZURE_CLIENT_ID selects a user-assigned identity of the instance"):
    token_requests.clear()
    output = use_bucket([*AZURE[:-1], "milena.tier.credentials=instance"], AZURE_CLIENT_ID="assigned", IDENTITY_ENDPOINT=f"{URL}/token")
    equal(set(authorizations), {"Bearer of-instance"}, output)
    equal(token_requests[0][1]["client_id"], "assigned")

with check("a missing variable is named, and no request is sent"):
    has(use_bucket([*GCS, "milena.tier.credentials=environment"]), "GOOGLE_APPLICATION_CREDENTIALS")
    has(use_bucket(AZURE), "AZURE_CLIENT_ID")
    equal(authorizations, [])

finish()
