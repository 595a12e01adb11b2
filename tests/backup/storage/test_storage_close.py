"""A storage that is closed leaves no connection to the garbage collector."""

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from quorumvault.backup.errors import NotThere
from tests.support.backup.storage_servers import s3_storage_at


@pytest.mark.slow
def test_closing_an_s3_storage_ends_its_connection():
    ended = threading.Event()

    class EmptyBucket(BaseHTTPRequestHandler):
        """Keeps its connections open, as S3 does and moto does not."""

        protocol_version = "HTTP/1.1"

        def do_GET(self):
            body = b"<Error><Code>NoSuchKey</Code></Error>"
            self.send_response(404)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def finish(self):
            super().finish()
            ended.set()

    with ThreadingHTTPServer(("127.0.0.1", 0), EmptyBucket) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        with s3_storage_at(f"http://127.0.0.1:{server.server_port}", "phones/one") as storage:
            with pytest.raises(NotThere):
                storage.get("object", 100)
            assert not ended.is_set()
        assert ended.wait(10)
        storage.close()


@pytest.mark.slow
def test_closing_an_unused_s3_storage_looks_for_no_credentials(monkeypatch):
    monkeypatch.setattr("quorumvault.storage.s3.api._new_login", lambda _: pytest.fail("it looked"))
    s3_storage_at("http://127.0.0.1:1", "phones/one").close()
