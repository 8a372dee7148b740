"""Which servers get a key and headers."""

import os
import re
import socket
import ssl
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from harness.certificates import Authority
from peers import OK, Caller, Peer, caller_fixture  # noqa: F401

import tenure
from tenure import _settings
from tenure._credentials import Credentials
from tenure._settings import Settings

SECRETS = 'api_key = "of-the-file"\nheaders.X-Secret = "a"\n'


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The settings of this user."""
    monkeypatch.chdir(tmp_path)
    file = tmp_path / ".config/tenure/client.toml"
    file.parent.mkdir(parents=True)
    return file


@pytest.fixture
def local_key(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The key that a server on this machine has left."""
    (tmp_path / "api-key").write_text("local")
    monkeypatch.setenv("TENURE_DATA", str(tmp_path))


def credentials(url: str | None = None, tls: ssl.SSLContext | None = None) -> Credentials:
    """What a client would send. It does not connect."""
    with tenure.Tenure(url, tls=tls) as locks:
        return locks._client.transport()._credentials.current


@pytest.mark.parametrize(
    ("of_file", "in_use", "is_sent"),
    [
        ("", "http://a", True),
        ("http://a", "HTTP://A:80/path?prefix=x", True),
        ("https://a:443/path,https://b?prefix=x", "https://b,https://a", True),
        ("unix:socket", "unix:~/.config/tenure/socket", True),
        ("unix:/a", "unix:/b", False),
        ("unix:/a", "http://localhost", False),
        ("http://a", "http://b", False),
        ("https://a", "https://b", False),
        ("http://a:1", "http://a:2", False),
        ("https://a:1", "http://a:1", False),
        ("http://a:1", "https://a:1", False),
        ("http://a", "http://a,http://b", False),
        ("http://localhost", "http://127.0.0.1", False),
        ("http://a", "", True),
        ("http://a:port", "http://a", False),
        ("file:~ann/locks", "http://a", False),
    ],
)
def test_secrets_of_a_file_go_to_its_servers(file: Path, of_file: str, in_use: str, is_sent: bool) -> None:
    file.write_text(SECRETS + (f'url = "{of_file}"' if of_file else ""))
    assert credentials(in_use).headers == ("X-Secret: a\r\nAuthorization: Bearer of-the-file\r\n" if is_sent else "")


def test_secrets_of_a_file_go_to_servers_that_its_authority_verifies(
    file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file.write_text(SECRETS + 'url = "https://a,unix:/a"\nca = "ca"')
    assert credentials("https://b,unix:/a").has_key
    assert not credentials("https://b,http://c").headers
    assert not credentials("https://b", ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)).headers
    monkeypatch.setenv("TENURE_CA", "other")
    assert not credentials("https://b").headers
    assert credentials("https://a").has_key
    monkeypatch.setenv("TENURE_CA", str(file.parent / "ca"))
    assert credentials("https://b").has_key


def test_own_authority_is_the_only_one(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(Authority(file.parent, "system").root))
    file.write_text(f'ca = "{Authority(file.parent, "own").root}"')
    assert [one["subject"] for one in credentials().tls().get_ca_certs()] == [((("commonName", "own-ca"),),)]


@pytest.mark.usefixtures("local_key")
def test_search_goes_on_after_the_file_of_another_server(file: Path, tmp_path: Path) -> None:
    def found(url: str) -> Settings:
        return _settings.find(Settings(), {**os.environ, "TENURE_URL": url}, tmp_path)

    file.write_text('url = "https://a"\napi_key_file = "missing"\nca = "ca"\nconnect_timeout = 3')
    (of_system := tmp_path / "etc/tenure/client.toml").parent.mkdir(parents=True)
    of_system.write_text(SECRETS + 'url = "http://b"\nca = "ca"')
    assert found("http://127.0.0.1").api_key == "local"
    assert (found("http://127.0.0.1").ca, found("http://127.0.0.1").connect_timeout) == (file.parent / "ca", 3)
    assert found("memory:").api_key is None
    file.write_text('url = "https://a"\nca = "ca"')
    assert found("https://c").api_key is None
    file.write_text('url = "https://a"\napi_key = "of-the-user"')
    assert found("https://c").api_key == "of-the-file"


@pytest.mark.parametrize(
    ("of_file", "in_use", "refused"),
    [
        ("", "https://a,HTTP://B/path", "b:80"),
        ("", "http://[::2]:1", "[::2]:1"),
        ("", "http://LOCALHOST,http://127.1.2.3,http://[::1],unix:/a", None),
        ("", "memory:", None),
        ("https://a:7420", "http://A:7420", "a:7420"),
        ("http://a:7420", None, "a:7420"),
        ("https://b, https://a", "http://c, HTTP://a", "a:80"),
        ("https://a", "http://a:443", "a:443"),
        ("https://a:7420", "http://b:7420,http://a:7421", None),
        ("https://myhttps:1", "http://myhttp:1", None),
        ("https://localhost", "http://localhost", None),
    ],
)
def test_authority_of_a_file_forbids_plain_http(
    file: Path, of_file: str, in_use: str | None, refused: str | None
) -> None:
    file.write_text('ca = "ca"\n' + (f'url = "{of_file}"' if of_file else ""))
    if refused:
        with pytest.raises(tenure.SettingsError, match=re.escape(f"http://{refused} is not encrypted")):
            credentials(in_use)
    else:
        credentials(in_use)


def test_authority_from_elsewhere_forbids_plain_http(
    file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file.write_text('url = "https://a"\nca = "ca"')
    (of_system := tmp_path / "etc/tenure/client.toml").parent.mkdir(parents=True)
    of_system.write_text('url = "https://b"\nca = "overridden"')
    with pytest.raises(tenure.SettingsError, match="not encrypted"):
        _settings.find(Settings(url="http://b"), system=tmp_path)
    with pytest.raises(tenure.SettingsError, match="not encrypted"):
        credentials("http://c", ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    monkeypatch.setenv("TENURE_CA", "ca")
    with pytest.raises(tenure.SettingsError) as caught:
        credentials("http://c:7420")
    assert str(caught.value) == (
        "http://c:7420 is not encrypted, although a certificate authority is configured for it"
        " (check TENURE_CA, or ca in client.toml): use https://"
    )


@pytest.mark.usefixtures("local_key")
@pytest.mark.parametrize("is_in_file", [False, True])
def test_local_key_goes_through_no_proxy(file: Path, monkeypatch: pytest.MonkeyPatch, is_in_file: bool) -> None:
    if is_in_file:
        file.write_text('url = "http://a"\nproxy = "http://proxy"')
    else:
        monkeypatch.setenv("TENURE_PROXY", "http://proxy")
    for url in ("http://127.0.0.1", "https://localhost", "unix:/a,http://[::1]"):
        assert not credentials(url).has_key
    assert credentials("unix:/a").has_key


@pytest.mark.usefixtures("local_key")
def test_host_that_resembles_loopback_gets_no_local_key() -> None:
    assert credentials("HTTP://LOCALHOST").has_key
    for host in ("localhost.a", r"localhost\.a", "127.0.0.1.a", "127.0.0.256", "a/@localhost", "a?prefix=@localhost"):
        assert not credentials(f"http://{host}").has_key
    for host in ("localhost:1@a/", "127.0.0.1#@a", r"localhost\@a", r"a\@localhost", "local\thost"):
        with pytest.raises(tenure.SettingsError):
            credentials(f"http://{host}")


@pytest.mark.usefixtures("local_key")
def test_key_follows_no_redirect_and_no_proxy_of_other_programs(
    caller: Caller, monkeypatch: pytest.MonkeyPatch
) -> None:
    other = caller.peer()
    redirect = f"HTTP/1.1 307 Elsewhere\r\nLocation: {other.url}\r\nContent-Length: 0\r\n\r\n".encode()
    server = caller.peer(lambda peer, connection: peer.respond(connection, redirect))
    for name in ("HTTP_PROXY", "http_proxy", "ALL_PROXY"):
        monkeypatch.setenv(name, other.url)
    caller.connect(server.url)
    with pytest.raises(tenure.TenureError, match="redirects are not followed"):
        caller.post()
    assert b"Bearer local" in server.heads[0]
    assert not other.connections


def accept_only_new_key(peer: Peer, connection: socket.socket) -> None:
    body = b'{"type":"urn:tenure:unauthenticated","code":"unauthenticated","title":"no"}'
    rejection = b"HTTP/1.1 401 No\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)
    while head := peer.read(connection):
        connection.sendall(OK if b"Bearer new" in head else rejection)


@pytest.mark.parametrize("is_in_file", [False, True])
def test_running_client_ignores_the_key_for_another_server(
    file: Path, cleanup: ExitStack, monkeypatch: pytest.MonkeyPatch, is_in_file: bool
) -> None:
    def log_in(url: str, key: str) -> None:
        file.write_text(f'url = "{url}"\napi_key = "{key}"\nheaders.X-Secret = "{key}"')

    first, second = (cleanup.enter_context(closing(Peer(accept_only_new_key))) for _ in range(2))
    log_in(first.url, "old")
    locks = cleanup.enter_context(tenure.Tenure(retry=0))
    with pytest.raises(tenure.RequestError):
        locks.call("GET", "/v1/status")
    if is_in_file:
        log_in(second.url, "new-of-second")
    else:
        monkeypatch.setenv("TENURE_URL", second.url)
        monkeypatch.setenv("TENURE_API_KEY", "new-of-second")
    with pytest.raises(tenure.TenureError):
        locks.call("GET", "/v1/status")
    assert b"of-second" not in b"".join(first.heads)
    log_in(first.url, "new")
    locks.call("GET", "/v1/status")
