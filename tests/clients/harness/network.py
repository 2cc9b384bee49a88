"""Free loopback ports, and HTTP requests to the servers that listen on them."""
import random
import socket
import struct
import urllib.error
import urllib.parse
import urllib.request

# The distance of Milena's default HTTP ports from the port of its first listener.
MONITORING, CONSOLE = 312, 463
# A complete request: size, ApiVersions v0, correlation id 1, no client id.
API_VERSIONS = struct.pack(">ihhih", 10, 18, 0, 1, -1)
# Opens URLs without the proxies of the environment.
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))
# Below the kernel's ephemeral range, so that no outgoing connection takes the port of a server that is restarting.
# The step keeps the default ports of metrics (+312) and the console (+463) away from these.
PORTS = range(20000, 32000, 10)
_claims: list[socket.socket] = []


def free_port() -> int:
    """Return a free port whose successor is also free (Kafka's controller uses it).

    An abstract socket claims both until this process exits, so that concurrent suites never choose the same pair.
    """
    while True:
        port = random.SystemRandom().choice(PORTS)
        claim = socket.socket(socket.AF_UNIX)
        try:
            claim.bind(f"\0milena-clients-port-{port}")
            with socket.socket() as one, socket.socket() as two:
                one.bind(("127.0.0.1", port))
                two.bind(("127.0.0.1", port + 1))
        except OSError:
            claim.close()
            continue
        _claims.append(claim)
        return port


def read_url(url: str) -> str:
    """Return the body of a successful response. Raises OSError otherwise."""
    with DIRECT.open(url, timeout=30) as response:
        return str(response.read(), "utf-8")


def http(broker: str, port_offset: int, path: str, form: dict[str, str] | None = None) -> tuple[int, str]:
    """Return the status and the body of a request to one of a broker's HTTP ports. The status is 0 if the port is closed."""
    host, port = broker.split(":")
    origin = f"http://{host}:{int(port) + port_offset}"
    body = urllib.parse.urlencode(form).encode() if form else None
    request = urllib.request.Request(origin + path, body, {"Origin": origin})
    try:
        with DIRECT.open(request, timeout=30) as response:
            # The console links to the raw bytes of records.
            is_binary = response.headers.get_content_type() == "application/octet-stream"
            return response.status, response.read().decode("latin-1" if is_binary else "utf-8")
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)
