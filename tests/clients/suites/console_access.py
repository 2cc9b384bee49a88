"""The web console as a team reaches it: behind nginx, with single sign-on and an audit log, and from an ephemeral cluster."""
import http.client
import http.server
import json
import pathlib
import socket
import ssl
import subprocess
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import patch

import console_records
import harness
from checks import check, equal, finish, true
from console_site import SECONDS, Site, await_console, chromium, wait_until
from openid_provider import CLIENT_ID, CLIENT_SECRET, Provider
from playwright.sync_api import Browser, expect

HERE = pathlib.Path.cwd()
JAAS = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="secret" user_bob="secret";'
LOGIN = ["listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "inter.broker.listener.name=PLAINTEXT", "sasl.enabled.mechanisms=PLAIN",
         f"listener.name.plaintext.plain.sasl.jaas.config={JAAS}"]
ALICE = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": "alice", "sasl.password": "secret"}


class Nginx(harness.Process):
    """nginx as a single process, with its defaults except for `server`."""

    def __init__(self, port: int, server: str) -> None:
        super().__init__("nginx", HERE / f"nginx-{port}.log")
        self.port = port
        paths = " ".join(f"{kind}_temp_path {HERE}/nginx-{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        config = HERE / f"nginx-{port}.conf"
        config.write_text(f"daemon off; master_process off; pid {config}.pid; events {{}}"
                          f"http {{ access_log off; {paths} server {{ {server} }} }}")
        self.launch(["nginx", "-e", "stderr", "-c", config])
        self.wait_until_ready()

    def is_ready(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0


def start(name: str, *settings: str) -> tuple[harness.Milena, int]:
    """Start a broker, and return it with its console's port."""
    port = harness.free_port()
    node = harness.Milena(HERE / name, [f"milena.console.listener=127.0.0.1:{port}", "transaction.state.log.num.partitions=1", *settings])
    node.start()
    await_console(node)
    return node, port


def default_proxy(browser: Browser) -> None:
    """Plain HTTP through a proxy that replaces the Host header, buffers, and removes the prefix."""
    front = harness.free_port()
    url = f"http://ops.test:{front}/tools/kafka"
    node, port = start("plain", f"milena.console.url={url}")
    Nginx(front, f"listen 127.0.0.1:{front}; location /tools/kafka/ {{ proxy_pass http://127.0.0.1:{port}/; }}")
    site = Site(browser, port, {"bootstrap.servers": node.bootstrap, "log_level": 0}, url)
    for flow in console_records.FLOWS:
        with check(f"behind nginx: {flow.__name__.replace('_', ' ')}"):
            flow(site)
    with check("behind nginx: 200 concurrent requests, which share the proxy's address, are all served"):
        request = urllib.request.Request(f"http://127.0.0.1:{front}/tools/kafka/topics")
        with ThreadPoolExecutor(200) as users:
            equal(set(users.map(lambda _: harness.DIRECT.open(request, timeout=60).status, range(600))), {200}, "the statuses")
    with check("behind nginx: every link stays below the base path"):
        visited = set()
        pending = []
        # The first page has rows from the live tail.
        while True:
            for link in site.page.evaluate("[...document.querySelectorAll('[href], [src]')].map((it) => it.href ?? it.src)"):
                true(link.startswith(f"{url}/"), f"{site.page.url} links to {link}")
                path = link.partition("?")[0].partition("#")[0]
                if path not in visited and not any(word in path for word in ("assets", "export", "download")):
                    visited.add(path)
                    pending.append(link)
            expect(site.page.locator("body")).to_have_css("display", "flex")
            if not pending:
                break
            site.page.goto(pending.pop())
        true(len(visited) > 25, f"only {visited} were reached")
        equal(site.faults, [], "script errors and policy violations")
    node.stop()


def log_in_from(address: str, front: int, user: str, password: str) -> int:
    """Log in through nginx from a loopback address, while claiming to have another."""
    context = ssl.create_default_context(cafile=HERE / "nginx.crt")
    connection = http.client.HTTPSConnection("127.0.0.1", front, timeout=SECONDS, source_address=(address, 0), context=context)
    try:
        headers = {"Sec-Fetch-Site": "same-origin", "X-Forwarded-For": "127.0.0.99"}
        connection.request("POST", "/kafka/login", f"user={user}&password={password}", headers)
        return connection.getresponse().status
    finally:
        connection.close()


def sign_on(site: Site, choice: str, expected: str) -> None:
    # A live page reloads when its session ends, which would interrupt the next navigation.
    site.page.goto("about:blank")
    site.page.context.clear_cookies()
    site.open("/topics", q="a&b")
    site.follow("Continue with single sign-on")
    site.page.get_by_role("link", name=choice).click()
    expect(site.page.locator(".identity, .login [role=alert]")).to_contain_text(expected)


def is_signed_in(site: Site) -> bool:
    """Check in a new tab, because the open page may be reloading."""
    with site.page.context.new_page() as tab:
        tab.goto(f"{site.url}/topics")
        return "/login" not in tab.url


def await_event(node: harness.Milena, **fields: object) -> None:
    """Wait for a line of the audit log, which is on standard error."""
    wait_until(f"the audit log has {fields}",
               lambda: any(fields.items() <= json.loads(it).items() for it in node.output().splitlines() if it.startswith("{") and it.endswith("}")))


def single_sign_on(site: Site, node: harness.Milena) -> None:
    with check("single sign-on: the user returns to the page, with the token's principal and its ACLs"):
        for user, outcome in [("dave", "Not authorized"), ("carol", "Topic created")]:
            sign_on(site, user, user)
            equal(site.page.url, f"{site.url}/topics?q=a%26b")
            site.follow("Create topic")
            site.submit("Create topic", topic="orders", configs="retention.ms=1 day")
            site.shows(outcome)
        equal([(it["path"], it["secure"], it["sameSite"]) for it in site.page.context.cookies()], [("/kafka", True, "Strict")])
    with check("audit lines say who changed what, and contain no secret"):
        site.open("/topic/configs/edit", topic="orders", config="retention.ms")
        site.submit("Save", value="2 days")
        site.open("/topic/produce", topic="orders")
        site.submit("Produce", key="hush", value="hush", headers="hush=hush")
        site.open("/users/set")
        site.submit("Save", user="a b", password="hush")
        site.submit("Sign out")
        site.fits("login")
        for event in [{"principal": "User:dave", "address": "127.0.0.1", "request": "/topics/create", "outcome": "denied",
                       "details": {"topic": "orders", "configs": "retention.ms=86400000"}},
                      {"principal": "User:carol", "request": "/topic/configs/edit", "outcome": "success",
                       "details": {"topic": "orders", "config": "retention.ms", "from": "86400000", "to": "172800000"}},
                      {"request": "/topic/produce", "details": {"topic": "orders", "partition": "0", "offset": "0"}},
                      {"principal": "User:carol", "request": "AlterUserScramCredentials", "resource": "User:a b"},
                      {"principal": "User:carol", "request": "Logout"}]:
            await_event(node, **event)
        true("hush" not in node.output() and "eyJ" not in node.output(), "the log contains a secret")
    with check("single sign-on: wrong tokens and a refusal start no session"):
        for token, claims, message in [("id", {"nonce": "other"}, "another sign-in"), ("id", {"azp": "other"}, "another sign-in"),
                                       ("id", {"aud": "other"}, "another audience"), ("id", {"iss": "other"}, "another issuer"),
                                       ("id", {"exp": 1}, "has expired"), ("access", {"aud": "other"}, "access token (the token is for another audience)"),
                                       ("access", {"iss": "https://sts.windows.net/tenant/"}, "requestedAccessTokenVersion"),
                                       ("access", {"hd": "other.org"}, "milena.oauth.required.claims")]:
            with patch.object(Provider, f"{token}_claims", claims):
                sign_on(site, "carol", message)
            equal(site.page.context.cookies(), [], f"cookies after {claims}")
        site.fits("login-failed")
        sign_on(site, "Deny", "access_denied")
        with patch.object(Provider, "is_down", True):
            sign_on(site, "carol", "503")
    with check("single sign-on: another browser cannot complete a sign-in"):
        site.follow("Continue with single sign-on")
        site.page.context.clear_cookies()
        site.follow("carol")
        site.shows("another browser")
    with check("single sign-on: a new signing key works at the first attempt"):
        Provider.new_key("second")
        sign_on(site, "carol", "carol")
    Provider.token_seconds = 10
    with check("single sign-on: a session outlives its first token, until the provider revokes it"):
        sign_on(site, "carol", "carol")
        expiry = time.time() + Provider.token_seconds
        wait_until("the first token has expired", lambda: Provider.renewals >= 2 and time.time() > expiry)
        true(is_signed_in(site), "the session has ended")
        wait_until("the renewal is rejected", lambda: Provider.grants.clear() or "invalid_grant" in node.output())
        true(not is_signed_in(site), "the session continues")
        site.page.wait_for_url("**/login?*")
    for claims in [{"sub": "other"}, {"aud": [CLIENT_ID, "other"]}, {"azp": CLIENT_ID}]:
        with check(f"single sign-on: a renewed ID token with {claims} ends the session"):
            sign_on(site, "carol", "carol")
            with patch.object(Provider, "id_claims", claims):
                wait_until("the session has ended", lambda: not is_signed_in(site))
            # The audit log only counts the repetitions of an event.
            await_event(node, error="the renewed ID token has another iss, sub, aud or azp claim")
            site.page.wait_for_url("**/login?*")
    with (check("single sign-on: with opaque access tokens, a renewal without an ID token keeps the user and the groups"),
          patch.object(Provider, "is_opaque", True), patch.object(Provider, "renewals", 0),
          patch.object(Provider, "id_claims", {"aud": [CLIENT_ID, "kafka"], "azp": CLIENT_ID, "sub": "erin", "groups": ["admins"]})):
        sign_on(site, "dave", "erin")
        expiry = time.time() + Provider.token_seconds
        wait_until("the ID token has expired", lambda: Provider.renewals >= 2 and time.time() > expiry)
        site.follow("Create topic")
        site.submit("Create topic", topic="by-group")
        site.shows("Topic created")
    with (check("single sign-on: an ID token does not replace an access token with too many groups"),
          patch.object(Provider, "access_claims", {"groups": list(map(str, range(257)))}),
          patch.object(Provider, "id_claims", {"aud": [CLIENT_ID, "kafka"], "azp": CLIENT_ID})):
        sign_on(site, "carol", "more than 256 groups")
    with check("single sign-on: without the provider, a session ends with its token"):
        sign_on(site, "carol", "carol")
        Provider.is_down = True
        wait_until("the session ends", lambda: not is_signed_in(site))


def shared_console(browser: Browser) -> None:
    """HTTPS through a proxy that keeps the prefix, as in the manual."""
    front = harness.free_port()
    url = f"https://ops.test:{front}/kafka"
    provider = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Provider)
    threading.Thread(target=provider.serve_forever, daemon=True).start()
    Provider.url = f"http://127.0.0.1:{provider.server_port}"
    Provider.redirect_uri = f"{url}/login/callback"
    Provider.new_key("first")
    node, port = start(
        "shared", *LOGIN, "listener.name.plaintext.sasl.enabled.mechanisms=PLAIN,OAUTHBEARER", "sasl.oauthbearer.expected.audience=kafka",
        f"sasl.oauthbearer.jwks.endpoint.url={Provider.url}/keys", f"sasl.oauthbearer.expected.issuer={Provider.url}",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:alice;User:carol;Group:admins",
        "milena.oauth.required.claims=hd=example.com", "milena.oauth.groups.claim=groups",
        f"milena.console.url={url}", "milena.console.trusted.proxies=127.0.0.1", "milena.console.oidc.parameters=prompt=consent",
        f"milena.console.oidc.client.id={CLIENT_ID}", f"milena.console.oidc.client.secret={CLIENT_SECRET}")
    subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "nginx.key", "-out", "nginx.crt",
                    "-subj", "/CN=ops.test", "-addext", "subjectAltName=IP:127.0.0.1"], check=True, capture_output=True)
    location = (harness.ROOT / "docs/guides/console.md").read_text().partition("```nginx\n")[2].partition("```")[0].replace("9555", str(port))
    Nginx(front, f"listen 127.0.0.1:{front} ssl; ssl_certificate {HERE}/nginx.crt; ssl_certificate_key {HERE}/nginx.key; {location}")
    site = Site(browser, port, {"bootstrap.servers": node.bootstrap, "log_level": 0, **ALICE}, url)
    with check("behind nginx: wrong passwords lock out only that user at that address"):
        true(429 in [log_in_from("127.0.0.2", front, "alice", "wrong") for _ in range(10)], "no attempt was throttled")
        equal([log_in_from("127.0.0.2", front, "bob", "secret"), log_in_from("127.0.0.3", front, "alice", "secret")], [303, 303])
        await_event(node, principal="User:alice", address="127.0.0.3", request="Login", outcome="success")
        site.sign_in("alice", "secret")
        equal(site.page.url, f"{url}/")
    single_sign_on(site, node)
    node.stop()


def two_clusters(browser: Browser) -> None:
    nodes = [start(name, *LOGIN) for name in ("left", "right")]
    site = Site(browser, nodes[0][1], {"bootstrap.servers": nodes[0][0].bootstrap, "log_level": 0, **ALICE})
    for _, port in nodes:
        site.url = f"http://localhost:{port}"
        site.sign_in("alice", "secret")
    for node, port in nodes:
        site.url = f"http://localhost:{port}"
        true(is_signed_in(site), f"the session at {node.directory.name} has ended")
        node.stop()


def ephemeral(browser: Browser) -> None:
    with subprocess.Popen([harness.milena_binary(), "--ephemeral", "--nodes", "3", "--console"], stdout=subprocess.PIPE) as process:
        try:
            ready = json.loads(process.stdout.readline())
            equal(ready["console_url"], ready["nodes"][0]["console_url"])
            for action in ("kill", "start"):
                harness.DIRECT.open(f"{ready['control_url']}/nodes/2/{action}", b"", SECONDS).close()
            for node in ready["nodes"]:
                site = Site(browser, 0, {"bootstrap.servers": ready["bootstrap_servers"], "log_level": 0}, node["console_url"])
                site.open_until("3 of 3", "/")
                expect(site.page.locator(".identity")).to_have_text(f"Node {node['id']}")
            console_records.filters(site)
        finally:
            process.kill()


with chromium() as instance:
    default_proxy(instance)
    shared_console(instance)
    with check("two clusters on one host keep their own sessions"):
        two_clusters(instance)
    with check("each ephemeral node serves the console, at the same port after a restart"):
        ephemeral(instance)
finish()
