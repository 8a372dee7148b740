"""Keys and certificates that are wrong, or are replaced while a client runs."""

import shutil
import socket
import ssl
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from conftest import KEY, Server
from harness.certificates import Authority
from peers import OK, Caller, Peer, caller_fixture  # noqa: F401

import tenure
from tenure import _credentials

Start = Callable[..., Server]


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The authorities `old`, `new` and `plain`, each with a certificate for servers and clients."""
    directory = tmp_path_factory.mktemp("certificates")
    Authority(directory, "old")
    Authority(directory, "new")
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
