"""A token command for the probe. It signs in as a test user with OAuth's password grant.

Usage: python3 sign_in.py SETTINGS.json
"""

import json
import sys
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import urlopen

form = json.loads(Path(sys.argv[1]).read_text(encoding="utf-8"))
url = form.pop("token_url")
if not url.startswith("https://"):
    sys.exit("token_url must begin with https://, because the request has a password")
body = urlencode({"grant_type": "password", "scope": "openid vault:restore"} | form).encode()
with urlopen(url, body, timeout=15) as answer:  # noqa: S310 - the URL is HTTPS
    sys.stdout.write(json.load(answer)["access_token"])
