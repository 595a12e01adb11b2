"""A token command for the probe. It signs in as a test user with OAuth's password grant.

Usage: python3 sign_in.py SETTINGS.json
"""

import json
import sys
from base64 import b64encode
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
        if refusal.headers.get_content_type() != "application/json":
            return {"error": f"HTTP {refusal.code}"}
        return dict(json.load(refusal))


def sign_in(form: dict[str, str]) -> str:
    """Send the client's secret by HTTP Basic (RFC 6749, 2.3.1), or else in the form."""
    url, answer = form.pop("token_url"), {}
    if not url.startswith("https://"):
        sys.exit("token_url must begin with https://, because the request has a password")
    if "client_secret" in form:
        client = f"{quote_plus(form['client_id'])}:{quote_plus(form['client_secret'])}"
        rest = {name: form[name] for name in form.keys() - {"client_id", "client_secret"}}
        answer = ask(url, rest, b64encode(client.encode()).decode())
    # A wrong password is not sent twice, because the issuer counts it.
    if "access_token" not in answer and answer.get("error") != "invalid_grant":
        answer = ask(url, form)
    return answer.get("access_token") or sys.exit(f"the issuer refuses: {answer.get('error')}")


try:
    (settings,) = sys.argv[1:]
    sys.stdout.write(sign_in(dict(json.loads(Path(settings).read_bytes()))))
except (OSError, ValueError, TypeError, KeyError) as error:
    sys.exit(f"{type(error).__name__}: {error}; check the settings file and its token_url")
