"""A token issuer for OAUTHBEARER."""
import base64
import http.server
import json
import subprocess
import time


def b64url(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Issuer(http.server.BaseHTTPRequestHandler):
    """Signs tokens by RS256 with openssl, and serves its keys on the loopback interface."""

    keys = {}

    def do_GET(self):
        body = json.dumps({"keys": list(self.keys.values())}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass

    @classmethod
    def new_key(cls, name):
        subprocess.run(["openssl", "genrsa", "-out", f"{name}.pem", "2048"], check=True, capture_output=True)
        modulus = subprocess.run(["openssl", "rsa", "-in", f"{name}.pem", "-noout", "-modulus"], check=True, capture_output=True, text=True)
        number = bytes.fromhex(modulus.stdout.strip().split("=")[1])
        cls.keys = {name: {"kty": "RSA", "kid": name, "use": "sig", "alg": "RS256", "n": b64url(number), "e": "AQAB"}}

    @classmethod
    def token(cls, name, user="alice", seconds=60, **claims):
        now = int(time.time())
        claims = {"iss": "https://issuer", "aud": "kafka", "sub": user, "iat": now, "exp": now + seconds, **claims}
        parts = [{"alg": "RS256", "kid": name}, claims]
        signed = ".".join(b64url(json.dumps(part).encode()) for part in parts)
        signature = subprocess.run(["openssl", "dgst", "-sha256", "-sign", f"{name}.pem"], input=signed.encode(), check=True, capture_output=True)
        return f"{signed}.{b64url(signature.stdout)}", now + seconds
