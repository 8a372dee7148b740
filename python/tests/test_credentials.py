"""Keys and certificates that are wrong, or are replaced while a client runs."""

import re
import shutil
import socket
import ssl
import struct
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from conftest import KEY, Server
from harness.certificates import LEAF, Authority
from peers import OK, Caller, Peer, caller_fixture  # noqa: F401

import tenure
from tenure import _credentials

Start = Callable[..., Server]


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The authorities `old`, `new` and `plain`, each with a certificate for servers and clients.

    `expired.crt` is like `new.crt`, and has the same key.
    """
    directory = tmp_path_factory.mktemp("certificates")
    Authority(directory, "old")
    Authority(directory, "new")
    request = subprocess.check_output(
        ["openssl", "req", "-new", "-key", directory / "new.key", "-subj", "/CN=a", *LEAF]
    )
    sign = "openssl x509 -req -copy_extensions copy -CA new-ca.crt -CAkey new-ca.key -days -1 -out expired.crt"
    subprocess.run(sign.split(), input=request, cwd=directory, check=True)
    Authority(directory, "plain", extension="nsComment=without key usage")
    return directory


@pytest.fixture
def install(made: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    """Replaces the files of the client."""

    def copy(**sources: str) -> None:
        for name, source in sources.items():
            shutil.copy(made / source, tmp_path / name)
            monkeypatch.setenv(f"TENURE_{name.upper()}", str(tmp_path / name))

    monkeypatch.setenv("TENURE_API_KEY", KEY)
    return copy


def encrypted(start: Start, made: Path, name: str, *arguments: str) -> str:
    files = ("--tls-cert", str(made / f"{name}.crt"), "--tls-key", str(made / f"{name}.key"))
    return start("--durability", "memory", *files, *arguments).url


def fails(caller: Caller, why: str, is_final: bool) -> None:
    with pytest.raises(tenure.UnavailableError, match=why) as caught:
        caller.post()
    assert caught.value.is_final == is_final


@pytest.mark.parametrize("is_stream", [False, True])
def test_authority_is_read_again(
    caller: Caller, start: Start, made: Path, install: Callable[..., None], tmp_path: Path, is_stream: bool
) -> None:
    install(ca="old-ca.crt")
    caller.connect(encrypted(start, made, "new"))
    fails(caller, "certificate verify failed", is_final=True)
    (tmp_path / "ca").write_text("")
    fails(caller, "certificate verify failed.*has no certificate", is_final=False)
    (tmp_path / "ca").unlink()
    fails(caller, "certificate verify failed.*cannot read", is_final=False)
    install(ca="new-ca.crt")
    if is_stream:
        caller.run(caller.transport.open("/v1/changes")).close()
    caller.post()
    with pytest.raises(tenure.RequestError) as caught:
        caller.post(b" " * 20_000_000)
    assert caught.value.code == "too_large"


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_own_certificate_is_read_again(
    caller: Caller, made: Path, install: Callable[..., None], version: ssl.TLSVersion
) -> None:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(made / "new.crt", made / "new.key")
    tls.load_verify_locations(made / "new-ca.crt")
    tls.verify_mode, tls.maximum_version = ssl.CERT_REQUIRED, version

    def serve(peer: Peer, connection: socket.socket) -> None:
        try:
            with tls.wrap_socket(connection.dup(), server_side=True) as inner:
                peer.respond(inner)
        except ssl.SSLError:
            # Without a reset, which could overtake the alert.
            while connection.recv(4096):
                pass

    peer = caller.peer(serve)
    install(ca="new-ca.crt", cert="old.crt", key="old.key")
    caller.connect(peer.url.replace("http:", "https:"))
    fails(caller, "alert.*set TENURE_CERT and TENURE_KEY", is_final=True)
    install(cert="new.crt")
    fails(caller, "alert.*are not a certificate and its private key", is_final=False)
    install(key="new.key")
    caller.post()
    connections = peer.connections
    caller.post()
    assert (peer.posts(), peer.connections) == (2, connections)


def test_server_refuses_a_certificate(caller: Caller, start: Start, made: Path, install: Callable[..., None]) -> None:
    url = encrypted(start, made, "new", "--client-ca", str(made / "new-ca.crt"))
    for cert, key in [("expired.crt", "new.key"), ("old.crt", "old.key")]:
        install(ca="new-ca.crt", cert=cert, key=key)
        caller.connect(url)
        for _ in range(24):
            with pytest.raises(tenure.TenureError, match=r"refused the client certificate.*TENURE_CERT"):
                caller.post()
            with pytest.raises(tenure.TenureError, match=r"refused the client certificate.*TENURE_CERT"):
                caller.run(caller.transport.open("/v1/changes"))


def test_certificate_is_missing_or_has_no_key(
    caller: Caller, start: Start, made: Path, install: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    url = encrypted(start, made, "new", "--client-ca", str(made / "new-ca.crt"))
    monkeypatch.delenv("TENURE_API_KEY")
    install(ca="new-ca.crt", cert="new.crt", key="new.key")
    caller.connect(url)
    with pytest.raises(tenure.RequestError, match=r"^no key is known here for this client certificate.*\[\[keys]]"):
        caller.post()
    monkeypatch.delenv("TENURE_CERT")
    monkeypatch.delenv("TENURE_KEY")
    caller.connect(url)
    with pytest.raises(tenure.RequestError, match=r"^no API key.*client certificate.*TENURE_CERT"):
        caller.post()


@pytest.mark.parametrize("source", ["TENURE_CERT", "`tls=`", None])
@pytest.mark.parametrize("is_reset", [False, True])
def test_connection_that_closes_without_an_alert_names_the_certificate(
    caller: Caller, made: Path, install: Callable[..., None], source: str | None, is_reset: bool
) -> None:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(made / "new.crt", made / "new.key")

    def serve(peer: Peer, connection: socket.socket) -> None:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", is_reset, 0))
        with tls.wrap_socket(connection, server_side=True) as inner:
            peer.read(inner)

    install(ca="new-ca.crt")
    if source:
        install(cert="old.crt", key="old.key")
    own = ssl.create_default_context(cafile=made / "new-ca.crt") if source == "`tls=`" else None
    caller.connect(caller.peer(serve).url.replace("http:", "https:"), tls=own)
    with pytest.raises(tenure.OutcomeUnknownError) as posted:
        caller.post()
    with pytest.raises(tenure.UnavailableError) as opened:
        caller.run(caller.transport.open("/v1/changes"))
    with pytest.raises(tenure.UnavailableError) as upgraded:
        caller.run(caller.transport.open_websocket())
    # A proxy that restarts closes connections, too.
    assert not opened.value.is_final
    assert not upgraded.value.is_final
    for caught in (posted, opened, upgraded):
        assert re.findall(r"client certificate.*(TENURE_CERT|`tls=`)", str(caught.value)) == (
            [source] if source else []
        )


def test_session_ticket_is_not_the_end_of_a_connection(caller: Caller, made: Path) -> None:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(made / "new.crt", made / "new.key")
    here, there = socket.socketpair()

    def serve(_: Peer, connection: socket.socket) -> None:
        with tls.wrap_socket(connection, server_side=True) as inner:
            # The tickets are sent.
            there.send(b"x")
            there.recv(1)
            inner.close()
            there.send(b"x")

    with here, there:
        caller.connect("http://a")
        io = caller.transport.io
        stream = caller.run(io.connect((socket.AF_INET, ("127.0.0.1", caller.peer(serve).port)), 10))
        stream = caller.run(
            io.start_tls(stream, ssl.create_default_context(cafile=made / "new-ca.crt"), "127.0.0.1", 10)
        )
        here.recv(1)
        assert stream.is_open()
        here.send(b"x")
        here.recv(1)
        assert not stream.is_open()
        stream.close()


def test_one_wrong_certificate_is_not_final(
    caller: Caller, start: Start, made: Path, install: Callable[..., None]
) -> None:
    install(ca="old-ca.crt")
    closing = caller.peer(lambda *_: None).url.replace("http:", "https:")
    caller.connect(f"{closing},{encrypted(start, made, 'new')}")
    fails(caller, "cannot connect", is_final=False)


def test_key_file_can_be_missing_for_a_moment(caller: Caller, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    body = b'{"type":"urn:tenure:unauthenticated","code":"unauthenticated","title":"no"}'
    problem = b"HTTP/1.1 401 No\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)

    def serve(peer: Peer, connection: socket.socket) -> None:
        while head := peer.read(connection):
            connection.sendall(OK if b"Bearer new" in head else problem)

    file = tmp_path / ".config/tenure/client.toml"
    file.parent.mkdir(parents=True)
    file.write_text('api_key = "old"')
    monkeypatch.chdir(tmp_path)
    caller.connect(caller.peer(serve).url)
    for text, why in [("", "api_key is gone"), ('api_key = "n', "not valid TOML"), ('api_key_file = "a"', "not exist")]:
        file.write_text(text)
        fails(caller, why, is_final=False)
    monkeypatch.setattr(_credentials, "REPLACEMENT_MAX", 0.0)
    with pytest.raises(tenure.RequestError, match="no; cannot read"):
        caller.post()
    file.write_text('api_key = "new"')
    caller.post()


@pytest.mark.parametrize("name", ["ca", "cert", "key"])
def test_missing_file_is_named(caller: Caller, install: Callable[..., None], tmp_path: Path, name: str) -> None:
    install(ca="old-ca.crt", cert="old.crt", key="old.key")
    (tmp_path / name).unlink()
    caller.connect(caller.peer().url.replace("http:", "https:"))
    with pytest.raises(tenure.SettingsError, match=rf"cannot read {tmp_path / name} \(TENURE_{name.upper()}\)"):
        caller.post()


def test_key_with_a_passphrase_is_reported(
    caller: Caller, made: Path, install: Callable[..., None], tmp_path: Path
) -> None:
    install(cert="old.crt", key="old.key")
    encrypt = ["openssl", "pkey", "-aes128", "-passout", "pass:test", "-in", str(made / "old.key"), "-out", "key"]
    subprocess.run(encrypt, cwd=tmp_path, check=True)
    caller.connect(caller.peer().url.replace("http:", "https:"))
    with pytest.raises(tenure.SettingsError, match=r"\(TENURE_KEY\) is encrypted with a passphrase"):
        caller.post()


def test_strict_check_is_explained(caller: Caller, start: Start, made: Path) -> None:
    tls = ssl.create_default_context(cafile=made / "plain-ca.crt")
    if sys.version_info < (3, 13):
        tls.verify_flags |= ssl.VERIFY_X509_STRICT
    caller.connect(encrypted(start, made, "plain"), tls=tls)
    fails(caller, "key usage extension.*since 3.13.*-addext keyUsage", is_final=True)


def test_certificate_errors_name_the_setting_to_change(
    caller: Caller, start: Start, made: Path, install: Callable[..., None]
) -> None:
    url = encrypted(start, made, "new")
    install(ca="old-ca.crt")
    caller.connect(url)
    fails(caller, "certificate of its authority.*TENURE_CA", is_final=True)
    install(ca="new-ca.crt")
    caller.connect(url.replace("127.0.0.1", "localhost"))
    with pytest.raises(tenure.UnavailableError, match="one of its names in TENURE_URL"):
        caller.post()
