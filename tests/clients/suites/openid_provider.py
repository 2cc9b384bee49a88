"""An OpenID Connect provider on loopback. It requires PKCE and the client's secret, and accepts each code and refresh token once."""
import base64
import hashlib
import html
import json
import secrets
import urllib.parse
from typing import Any

from issuer import Issuer, b64url

CLIENT_ID = "console"
CLIENT_SECRET = "hush:+/"


class Provider(Issuer):
    """The class attributes are the provider's state, which the checks change."""

    url = ""
    redirect_uri = ""
    token_seconds = 600
    is_down = False
    renewals = 0
    # Whether access tokens are not JWTs, and renewals have no ID token.
    is_opaque = False
    # Claims that replace the correct ones.
    id_claims: dict[str, Any] = {}
    access_claims: dict[str, Any] = {}
    # The authorization requests, by code or refresh token.
    grants: dict[str, dict[str, str]] = {}

    def respond(self, status: int, body: object) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "text/html" if isinstance(body, str) else "application/json")
        self.end_headers()
        self.wfile.write((body if isinstance(body, str) else json.dumps(body)).encode())

    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        if path == "/.well-known/openid-configuration":
            endpoints = {"authorization_endpoint": f"{self.url}/authorize?realm=shop", "token_endpoint": f"{self.url}/token"}
            self.respond(200, {"issuer": self.url, **endpoints})
        elif path == "/authorize":
            self.authorize(dict(urllib.parse.parse_qsl(query)))
        else:
            super().do_GET()

    def authorize(self, request: dict[str, str]) -> None:
        expected = {"realm": "shop", "client_id": CLIENT_ID, "redirect_uri": self.redirect_uri, "response_type": "code",
                    "code_challenge_method": "S256", "prompt": "consent"}
        if not expected.items() <= request.items() or "openid" not in request["scope"].split():
            return self.respond(400, request)
        back = f"{self.redirect_uri}?state={request['state']}"
        links = {user: f"{back}&code={self.grant({**request, 'user': user})}" for user in ("carol", "dave")}
        links["Deny"] = f"{back}&error=access_denied"
        self.respond(200, "<main>" + " ".join(f'<a href="{html.escape(url)}">{label}</a>' for label, url in links.items()))

    def grant(self, request: dict[str, str]) -> str:
        code = secrets.token_urlsafe()
        self.grants[code] = request
        return code

    def do_POST(self) -> None:
        form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        if self.is_down:
            return self.respond(503, "unavailable")
        client = base64.b64decode(self.headers["Authorization"].removeprefix("Basic ")).decode().split(":")
        if list(map(urllib.parse.unquote_plus, client)) != [CLIENT_ID, CLIENT_SECRET]:
            return self.respond(401, {"error": "invalid_client"})
        is_renewal = form["grant_type"] == "refresh_token"
        request = self.grants.pop(form["refresh_token" if is_renewal else "code"], None)
        proof = (b64url(hashlib.sha256(form.get("code_verifier", "").encode()).digest()), form.get("redirect_uri"))
        if request is None or not (is_renewal or proof == (request["code_challenge"], self.redirect_uri)):
            return self.respond(400, {"error": "invalid_grant"})
        Provider.renewals += is_renewal
        claims = {"id_token": {"aud": CLIENT_ID, "nonce": request["nonce"], "sub": "pairwise", **self.id_claims},
                  "access_token": self.access_claims}
        tokens = {name: self.token(next(iter(self.keys)), request["user"], self.token_seconds, **{"iss": self.url, "hd": "example.com", **more})[0]
                  for name, more in claims.items()}
        if self.is_opaque:
            tokens = {**({} if is_renewal else tokens), "access_token": secrets.token_urlsafe()}
        self.respond(200, {**tokens, "token_type": "Bearer", "refresh_token": self.grant(request)})
