"""Between the login and SFTP, a server's refusal lasts, and a broken connection is temporary.

paramiko reads in a thread of its own, so these tests force the order of the two threads.
They leave out a server that closes the session, or refuses it and hangs up, before paramiko has
returned the channel. The login has no evidence then, and may report a temporary failure.
"""

from __future__ import annotations

import socket
import struct
import threading

import paramiko
import pytest

from quorumvault.backup.errors import StorageUnreachable
from tests.support.abilities import skip_unless_mounting_is_allowed
from tests.support.backup.ssh_user import listening, sshd_with
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
built_in = pytest.mark.parametrize("user", ["built-in"], indirect=True)


@pytest.fixture(autouse=True)
def _key_in_the_agent(user):
    user.prepare("add user")


@pytest.fixture(scope="module")
def mounts():
    skip_unless_mounting_is_allowed()


def before(monkeypatch, method, action):
    """Run `action` with the channel whenever the built-in login is about to call `method`."""
    original = getattr(paramiko.Channel, method)

    def delayed(channel, *arguments):
        action(channel)
        return original(channel, *arguments)

    monkeypatch.setattr(paramiko.Channel, method, delayed)


def wait_for_close(channel):
    wait_until(lambda: channel.closed, "the channel is closed")


class Server(paramiko.ServerInterface):
    """Accepts any key, and never speaks SFTP. A test can end its session or its connection."""

    def __init__(self, user, *, opens_sessions=True, accepts_sftp=True):
        self._key = paramiko.PKey.from_path(user.keys / "host_ecdsa")
        self._opens_sessions, self._accepts_sftp = opens_sessions, accepts_sftp

    def serve(self, connection):
        self._transport = paramiko.Transport(connection)
        self._transport.add_server_key(self._key)
        self._transport.start_server(threading.Event(), self)

    def get_allowed_auths(self, _user):
        return "publickey"

    def check_auth_publickey(self, _user, _key):
        return paramiko.AUTH_SUCCESSFUL

    def check_channel_request(self, *_):
        refusal = paramiko.OPEN_FAILED_ADMINISTRATIVELY_PROHIBITED
        return paramiko.OPEN_SUCCEEDED if self._opens_sessions else refusal

    def check_channel_subsystem_request(self, *_):
        return self._accepts_sftp

    def close_session(self):
        """Without an EOF before it, as RFC 4254 allows."""
        session = self._transport.accept(20)
        session.eof_sent = True
        session.close()

    def end_output(self):
        self._transport.accept(20).shutdown_write()

    def hang_up(self):
        self._transport.sock.shutdown(socket.SHUT_WR)

    def reset(self):
        no_lingering = struct.pack("ii", 1, 0)
        self._transport.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, no_lingering)
        self._transport.sock.close()

    def disconnect(self):
        message = paramiko.Message()
        message.add_byte(paramiko.common.cMSG_DISCONNECT).add_int(11)
        self._transport._send_message(message.add_string("shutting down").add_string(""))

    def corrupt(self):
        self._transport.sock.sendall(bytes(4096))
        self.hang_up()


def refusal_of(user, program):
    """The error if OpenSSH's server runs this shell command in place of SFTP."""
    (mark := user.folder.parent / "ran").touch()
    mark.chmod(0o666)
    subsystem = f"Subsystem sftp echo yes >{mark}; {program}"
    with sshd_with(user, subsystem, has_shell=True) as user.port:
        refusal = user.refusal()
    assert mark.read_text() == "yes\n", "the server did not run the command"
    return refusal


@pytest.mark.parametrize("program", ["/bin/true", "/bin/false", "/bin/echo welcome"])
@pytest.mark.parametrize("ends", ["before our first packet", "after our first packet"])
@pytest.mark.usefixtures("mounts")
def test_a_program_that_ends_in_place_of_sftp_is_a_refusal(user, program, ends, monkeypatch):
    if ends == "before our first packet":
        before(monkeypatch, "send", wait_for_close)
    else:
        program = f"head -c1 >/dev/null; {program}"
    assert "did not start SFTP" in refusal_of(user, program)


@pytest.mark.usefixtures("mounts")
def test_a_shell_that_prints_before_sftp_is_a_refusal(user):
    assert "did not start SFTP" in refusal_of(user, "echo welcome; cat >/dev/null")


@built_in
def test_a_server_that_opens_no_session_is_a_refusal(user):
    with listening(Server(user, opens_sessions=False).serve) as user.port:
        assert "did not start SFTP" in user.refusal()


@built_in
@pytest.mark.parametrize(
    ("step", "how"),
    [
        ("_wait_for_event", "refuse"),
        ("invoke_subsystem", "close_session"),
        *((step, how) for step in ("send", "recv") for how in ("close_session", "end_output")),
    ],
)
def test_a_refusal_lasts_although_the_server_then_hangs_up(user, step, how, monkeypatch):
    server = Server(user, accepts_sftp=how != "refuse")

    def refuse_and_hang_up(channel):
        if how != "refuse":
            getattr(server, how)()
        wait_until(lambda: channel.closed or channel.eof_received, "the refusal has arrived")
        server.hang_up()
        wait_until(lambda: not channel.transport.is_active(), "the connection has ended")

    before(monkeypatch, step, refuse_and_hang_up)
    with listening(server.serve) as user.port:
        assert "did not start SFTP" in user.refusal()


@built_in
@pytest.mark.parametrize("how", ["hang_up", "reset", "disconnect", "corrupt"])
@pytest.mark.parametrize("step", ["invoke_subsystem", "the server's answer", "send", "recv"])
def test_a_broken_connection_is_temporary(user, step, how, monkeypatch):
    """paramiko closes a broken connection's channels, and only then marks it as inactive."""
    server, is_over, unlink = Server(user), threading.Event(), paramiko.Channel._unlink
    is_broken = threading.Event()

    def break_connection(*_):
        is_broken.set()
        getattr(server, how)()
        return True

    def unlink_and_pause(channel):
        unlink(channel)
        if threading.current_thread() is channel.transport and not channel.transport.server_mode:
            is_over.wait(20)

    monkeypatch.setattr(paramiko.Channel, "_unlink", unlink_and_pause)
    if step == "the server's answer":
        server.check_channel_subsystem_request = break_connection
    else:
        before(monkeypatch, step, lambda channel: break_connection() and wait_for_close(channel))
    try:
        with listening(server.serve) as user.port, pytest.raises(StorageUnreachable):
            user.connect()
    finally:
        is_over.set()
    assert is_broken.is_set()
