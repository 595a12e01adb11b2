"""A token command for the probe. It signs in as a test user with OAuth's password grant.

Usage: python3 sign_in.py SETTINGS.json
"""

import json
import sys
from base64 import b64encode
from http.client import HTTPException
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import quote_plus, urlencode
from urllib.request import Request, urlopen


def ask(url: str, form: dict[str, str], basic: str = "") -> dict[str, str]:
    """Return the issuer's answer, also if it is a refusal."""
    body = urlencode({"grant_type": "password", "scope": "openid vault:restore"} | form).encode()
    request = Request(url, body)  # noqa: S310 - the URL is HTTPS
    if basic:
        request.add_unredirected_header("Authorization", f"Basic {basic}")
    try:
        with urlopen(request, timeout=15) as answer:  # noqa: S310
            return dict(json.load(answer))
    except HTTPError as refusal:
        try:
            return dict(json.load(refusal))
        except ValueError:
            return {"error": f"HTTP {refusal.code}"}


def sign_in(form: dict[str, str]) -> str:
    """Send the client's secret in the form, or else by HTTP Basic (RFC 6749, 2.3.1)."""
    url = form.pop("token_url")
    if not url.startswith("https://"):
        sys.exit("token_url must begin with https://, because the request has a password")
    answer = ask(url, form)
    # After any other error, the issuer may have counted a wrong password.
    if answer.get("error") == "invalid_client" and "client_secret" in form:
        client = ":".join(quote_plus(form.pop(name)) for name in ("client_id", "client_secret"))
        answer = ask(url, form, b64encode(client.encode()).decode())
    return answer.get("access_token") or sys.exit(f"the issuer refuses: {answer.get('error')}")


try:
    (settings,) = sys.argv[1:]
    sys.stdout.write(sign_in(dict(json.loads(Path(settings).read_bytes()))))
except (OSError, HTTPException, ValueError, TypeError, KeyError) as error:
    sys.exit(f"{type(error).__name__}: {error}; check the settings file and its token_url")
