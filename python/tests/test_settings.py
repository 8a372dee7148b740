"""Where a client finds its servers, and how it reaches them."""

import os
import re
import sys
import traceback
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest
from conftest import KEY, Proxy, Script, Server, eventually
from harness.certificates import Authority

import tenure
from tenure import _settings, _url
from tenure._settings import Settings

Start = Callable[..., Server]


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """The settings of this user."""
    file = tmp_path / ".config/tenure/client.toml"
    file.parent.mkdir(parents=True)
    return file


def found(**given: str) -> Settings:
    return _settings.find(Settings(**given))  # type: ignore[arg-type]


def test_caller_comes_before_variables_and_files(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file.write_text('url = "http://file:1"\napi_key = "of-the-file"\nconnect_timeout = "500ms"\n')
    assert (found().url, found().api_key) == ("http://file:1", "of-the-file")
    monkeypatch.setenv("TENURE_URL", "http://variable:1")
    monkeypatch.setenv("TENURE_CONNECT_TIMEOUT", "1m")
    settings = found()
    assert (settings.url, settings.api_key, settings.connect_timeout) == ("http://variable:1", None, 60.0)
    assert found(url="http://caller:1", api_key="a").url == "http://caller:1"


def test_key_can_be_the_text_of_a_file(url: str) -> None:
    with tenure.Tenure(url, api_key=f"{KEY}\n") as locks, locks.lock("a"):
        pass
    for wrong in ("", "\n", "a b", "ü"):
        with pytest.raises(tenure.SettingsError, match="api_key contains no API key"):
            tenure.Tenure(url, api_key=wrong)


def test_missing_key_is_reported_with_what_to_do(url: str) -> None:
    with pytest.raises(tenure.RequestError, match="no API key: set TENURE_API_KEY_FILE, `api_key=`") as caught:
        tenure.Tenure(url).lock("a").acquire()
    assert caught.value.code == "unauthenticated"
    with pytest.raises(tenure.RequestError, match="not known here"):
        tenure.Tenure(url, api_key="wrong").lock("a").acquire()


def test_quotes_around_a_key_are_named(url: str) -> None:
    with pytest.raises(tenure.RequestError, match="it is in quotes"):
        tenure.Tenure(url, api_key=f'"{KEY}"').lock("a").acquire()
    with pytest.raises(tenure.SettingsError, match="remove the typographic quotes"):
        tenure.Tenure(url, api_key=f"\u201c{KEY}\u201d")


def test_home_directory_is_expanded(file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "api-key").write_text("\r\n \n a-secret\r\n# of ci\n")
    for variable, path in (("TENURE_DATA", "~"), ("TENURE_API_KEY_FILE", "~/api-key")):
        with monkeypatch.context() as changed:
            changed.setenv(variable, path)
            assert found().api_key == "a-secret"
    file.write_text('api_key_file = "~/api-key"\nca = "~/ca"\ncert = "cert"')
    monkeypatch.setenv("TENURE_KEY", "~/key")
    settings = found(url="unix:~/socket?prefix=a")
    assert (settings.api_key, settings.url) == ("a-secret", f"unix:{tmp_path}/socket?prefix=a")
    assert (settings.ca, settings.cert, settings.key) == (tmp_path / "ca", file.parent / "cert", tmp_path / "key")


def set_homes(monkeypatch: pytest.MonkeyPatch, variable: str | None, in_database: str | None) -> None:
    """Sets `HOME` and the entry in the user database. `None` removes them."""
    entries = {} if in_database is None else {os.getuid(): SimpleNamespace(pw_dir=in_database)}
    monkeypatch.setattr("pwd.getpwuid", entries.__getitem__)
    monkeypatch.delenv("HOME")
    if variable is not None:
        monkeypatch.setenv("HOME", variable)


@pytest.mark.parametrize("variable", [None, ""])
def test_login_is_found_without_home(
    file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variable: str | None
) -> None:
    file.write_text('url = "http://file:1"\napi_key_file = "~/api-key"')
    (tmp_path / "api-key").write_text("a-secret")
    set_homes(monkeypatch, variable, str(tmp_path))
    assert (found().url, found().api_key) == ("http://file:1", "a-secret")


@pytest.mark.parametrize("variable", ["HOME", "XDG_CONFIG_HOME"])
@pytest.mark.parametrize("url", ["http://file:1", "http://127.0.0.1:7420?prefix=a/", "postgres://u:secret@db"])
def test_missed_login_of_the_account_is_an_error(
    file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variable: str, url: str
) -> None:
    file.write_text(f'url = "{url}"')
    monkeypatch.setenv(variable, str(tmp_path / "missing"))
    with pytest.raises(tenure.SettingsError, match=f"{re.escape(str(file))} .* set TENURE_URL") as caught:
        _settings.find(Settings(), os.environ, tmp_path)
    assert "secret" not in str(caught.value)
    monkeypatch.setenv("TENURE_URL", "http://a")
    assert _settings.find(Settings(), os.environ, tmp_path).url == "http://a"


def test_login_of_the_caller_of_sudo_is_an_error(file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file.write_text('url = "http://file:1"')
    set_homes(monkeypatch, None, str(tmp_path / "root"))
    monkeypatch.setattr("pwd.getpwnam", {"ann": SimpleNamespace(pw_dir=str(tmp_path))}.__getitem__)
    with pytest.raises(tenure.SettingsError, match=re.escape(str(file))):
        _settings.find(Settings(), {"SUDO_USER": "ann"}, tmp_path)
    assert _settings.find(Settings(), {"SUDO_USER": "unknown"}, tmp_path).url == _settings.DEFAULT_URL


@pytest.mark.parametrize("text", ['url = "http://localhost:7420/"', 'api_key = "a"', "url = 7", "url =", None])
def test_file_without_another_server_allows_the_default(file: Path, tmp_path: Path, text: str | None) -> None:
    if text is None:
        file.mkdir()
    else:
        file.write_text(text)
    assert _settings.find(Settings(), {"XDG_CONFIG_HOME": os.devnull}, tmp_path).url == _settings.DEFAULT_URL


@pytest.mark.parametrize(("variable", "in_database"), [(None, None), (None, "."), ("", None)])
def test_user_may_have_no_home(
    file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variable: str | None, in_database: str | None
) -> None:
    file.write_text('url = "http://file:1"')
    monkeypatch.chdir(tmp_path)
    set_homes(monkeypatch, variable, in_database)
    settings = _settings.find(Settings(), {"TENURE_CA": "~/ca"}, tmp_path)
    assert (settings.url, settings.ca) == (_settings.DEFAULT_URL, tmp_path / "~/ca")


@pytest.mark.parametrize("url", ["file:{}?prefix=a/", "sqlite:{}", "etcd://h?ca={}&x=1", "http://a,unix:{}"])
def test_paths_in_the_url_of_a_file_start_at_that_file(file: Path, tmp_path: Path, url: str) -> None:
    for written, meant in (("locks", file.parent / "locks"), ("~/locks", tmp_path / "locks")):
        file.write_text(f'url = "{url.format(written)}"')
        assert found().url == url.format(meant)


def test_certificate_is_not_looked_for_in_the_working_directory(
    file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    file.write_text('url = "etcd://h?ca=ca.pem"')
    (tmp_path / "ca.pem").touch()
    assert found().url == f"etcd://h?ca={file.parent}/ca.pem"


def test_data_below_the_working_directory_is_still_found(
    file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.chdir(tmp_path)
    file.write_text('url = "sqlite:locks.db"')
    (tmp_path / "locks.db").touch()
    assert found().url == found().url == f"sqlite:{tmp_path}/locks.db"
    assert caplog.text.count("is used instead") == 1
    (file.parent / "locks.db").touch()
    with pytest.raises(tenure.SettingsError, match="there is also data in"):
        found()
    assert found(url="http://a").url == "http://a"
    file.write_text('url = "file:~ann/locks"')
    with pytest.raises(tenure.SettingsError, match="is not known: write the full path"):
        found()


@pytest.mark.parametrize("first", ["$HOME", "${HOME}"])
def test_directory_named_like_a_variable_is_used_but_not_created(file: Path, first: str) -> None:
    file.write_text(f'url = "file:{first}/locks"')
    with pytest.raises(tenure.SettingsError, match="variables are not expanded"):
        found()
    (file.parent / first).mkdir()
    assert found().url == f"file:{file.parent}/{first}/locks"


def test_empty_variable_is_not_set(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file.write_text('api_key = "of-the-file"\n')
    monkeypatch.setenv("TENURE_API_KEY", "")
    assert found().api_key == "of-the-file"


def test_files_of_windows_editors_are_read(file: Path) -> None:
    file.write_bytes(b'\xef\xbb\xbfurl = "http://a:1"\r\napi_key_file = "key"\r\n')
    (file.parent / "key").write_bytes(b"\xef\xbb\xbfa-secret\r\n\r\n")
    assert (found().url, found().api_key) == ("http://a:1", "a-secret")


@pytest.mark.parametrize("is_in_use", [True, False], ids=["used", "missed"])
def test_login_in_utf16_is_reported(file: Path, tmp_path: Path, is_in_use: bool) -> None:
    file.write_text('url = "http://a:1"', encoding="utf-16")
    config = tmp_path / (".config" if is_in_use else "other")
    with pytest.raises(tenure.SettingsError, match=f"{re.escape(str(file))}: it is not UTF-8: save it as UTF-8"):
        _settings.find(Settings(), {"XDG_CONFIG_HOME": str(config)}, tmp_path)


def test_file_is_found_on_windows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "tenure").mkdir()
    (tmp_path / "tenure/client.toml").write_text('url = "http://file:1"')
    with monkeypatch.context() as windows:
        windows.setattr(sys, "platform", "win32")
        settings = _settings.find(Settings(), {"APPDATA": str(tmp_path)}, tmp_path)
    assert settings.url == "http://file:1"


def test_unix_socket_on_windows_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr("socket.AF_UNIX")
    with pytest.raises(tenure.SettingsError, match="lacks on Windows: use http://"):
        _url.parse("unix:tenure.sock")


@pytest.mark.parametrize(("written", "seconds"), [('"1h30m"', 5400), ('"1w"', 604800), ("1e-5", 1e-5), ("3", 3)])
def test_durations_are_those_of_arguments(file: Path, written: str, seconds: float) -> None:
    file.write_text(f"connect_timeout = {written}")
    assert found().connect_timeout == seconds


def test_header_with_an_accent_is_sent(file: Path, proxy: Proxy, monkeypatch: pytest.MonkeyPatch) -> None:
    file.write_text('[headers]\nX-City = "Zürich"', encoding="utf-8")
    monkeypatch.setenv("TENURE_HEADERS", "X-Name: é\u2028\tb\r\n")
    with tenure.Tenure(proxy.url, api_key=KEY) as locks:
        locks.why("a")
    assert "\r\nX-City: Zürich\r\nX-Name: é\u2028\tb\r\n".encode() in proxy.received


def test_local_key_is_in_the_state_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for directory in ("tenure-data", "state/tenure", ".local/state/tenure"):
        (tmp_path / directory).mkdir(parents=True)
        (tmp_path / directory / "api-key").write_text(directory)
    assert found().api_key == ".local/state/tenure"
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    assert found().api_key == "state/tenure"
    monkeypatch.setenv("XDG_STATE_HOME", "state")
    assert found().api_key == ".local/state/tenure"
    set_homes(monkeypatch, None, None)
    assert found().api_key is None


def test_key_of_a_local_server_goes_nowhere_else(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "api-key").write_text("local\n")
    monkeypatch.setenv("TENURE_DATA", str(tmp_path))
    assert found().api_key == "local"
    assert found(url="http://127.0.0.1:1,http://[::1]:2").api_key == "local"
    assert found(url="http://127.0.0.1:1,http://other:2").api_key is None


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (b'url = "http://a:1\napi_key = "secret"', "is not valid TOML"),
        (b'key_api = "secret"', "unknown setting: key_api"),
        (b'api_key = "secret"\napi_key_file = "secret"', "cannot be combined"),
        (b'api_key = ""', "contains no API key"),
        (b'api_key = "secret two"', "contains no API key"),
        (b'api_key_file = "missing"', "it does not exist"),
        (b"connect_timeout = -1", "is not a duration"),
        (b'connect_timeout = "soon"', "is not a duration"),
        (b"url = 7", "url must be a text"),
        (b'headers = "a: b"', "headers must be a table"),
        (b'headers.a = "secret\\n"', "the header a cannot be sent: it has the control character"),
        (b"headers.a = 1", "the header a must be a text"),
        (b"connect_timeout = nan", "is not a duration"),
        (b"\xff\xfe", "it is not UTF-8"),
    ],
)
def test_wrong_file_is_reported_without_its_secrets(file: Path, text: bytes, why: str) -> None:
    file.write_bytes(text)
    with pytest.raises(tenure.SettingsError, match=why) as caught:
        tenure.Tenure().lock("a").acquire()
    assert str(file.parent) in str(caught.value)
    assert "secret" not in str(caught.value)


@pytest.mark.parametrize(
    ("name", "value", "why"),
    [
        ("TENURE_CONNECT_TIMEOUT", "soon", "is not a duration"),
        ("TENURE_HEADERS", "no colon", "is not `Name: value`"),
        ("TENURE_HEADERS", "A: b\n b:\x01", "the header b cannot be sent: it has the control character"),
        ("TENURE_HEADERS", "ä: b", "the name of a header can only have ASCII letters"),
        ("TENURE_HEADERS", "A: \udcff", "it is not UTF-8"),
        ("TENURE_API_KEY", "a b", "contains no API key"),
        ("TENURE_API_KEY_FILE", "/no/such/file", "it does not exist"),
        ("TENURE_URL", "localhost:7420", "did you mean `http://localhost:7420`"),
    ],
)
def test_wrong_variable_is_reported(monkeypatch: pytest.MonkeyPatch, name: str, value: str, why: str) -> None:
    monkeypatch.setenv(name, value)
    with pytest.raises(tenure.SettingsError, match=why):
        tenure.Tenure().lock("a").acquire()


def test_servers_are_parsed() -> None:
    target = _url.parse("http://a, HTTPS://[::1]:8443/locks/?prefix=x%2F,unix:/run/t.sock")
    places = [(one.host, one.port, one.is_encrypted, one.path, one.socket) for one in target.servers]
    assert places == [
        ("a", 80, False, "", None),
        ("::1", 8443, True, "/locks", None),
        ("localhost", 0, False, "", "/run/t.sock"),
    ]
    assert target.prefix == "x/"
    assert target.servers[1].authority == "[::1]:8443"


@pytest.mark.parametrize("url", ["postgresql://h/d?sslmode=require", "mysql+pymysql://h/d", "rediss://h", "tls://h"])
def test_schemes_of_other_clients_are_databases(url: str) -> None:
    assert _url.parse(url).database == url


def test_database_keeps_its_parameters() -> None:
    target = _url.parse("Postgres://u:p@h/db?a=1&prefix=x.&b=%2F")
    assert (target.database, target.prefix) == ("postgres://u:p@h/db?a=1&b=%2F", "x.")


@pytest.mark.parametrize(
    ("url", "why"),
    [
        ("", "must begin with"),
        ("a", "must begin with"),
        ("ftp://a", "neither a server nor a database"),
        ("http://", "the host is missing"),
        ("http://a,b", "each server must begin with"),
        ("http://a:port", "[Pp]ort"),
        ("http://::1:7420", "needs brackets"),
        ("http://key@a", "must not contain a key"),
        ("http://a?b=1", "the only parameter is prefix"),
        ("http://a?prefix=a&prefix=b", "given twice"),
        ("http://a?prefix=a,http://b?prefix=b", "the same prefix"),
        ("http://a?prefix=%ff", "wrongly percent-encoded"),
        ("http://a..b", "1 to 63 characters"),
        ("http://a b", "a blank"),
        ("http://a#b", "a blank"),
        ("http://a/ü", "must be ASCII"),
        ("127.0.0.1:7420", "did you mean `http://127.0.0.1:7420`"),
        ("a:1, [::1]:2/locks", re.escape("did you mean `http://a:1,http://[::1]:2/locks`")),
        ("sqlite:///tmp/x.db?timeout=1", "write `sqlite:/tmp/x.db`, with one slash"),
        ("unix:", "the path of the socket is missing"),
        ("file:", "the directory is missing"),
        ("file:a?b=1", "the only parameter is prefix"),
        ("memory:a", "can follow memory:"),
    ],
)
def test_wrong_url_is_reported(url: str, why: str) -> None:
    with pytest.raises(tenure.SettingsError, match=why):
        _url.parse(url)


@pytest.mark.parametrize("url", ["http://me:secret@a", "password=secret host=::1"])
def test_password_is_not_shown(url: str) -> None:
    with pytest.raises(tenure.SettingsError) as caught:
        _url.parse(url)
    assert "secret" not in str(caught.value)
    assert "secret" not in repr(_url.parse("postgres://me:secret@a/b"))


@pytest.mark.parametrize(
    ("setting", "value", "why"),
    [
        ("TENURE_API_KEY_FILE", "hunter2", "TENURE_API_KEY_FILE.*does not exist"),
        ("TENURE_API_KEY_FILE", "/hunter2", "TENURE_API_KEY_FILE.*does not exist"),
        ("TENURE_CA", "postgres://me:hunter2@a/b", "TENURE_CA.*does not exist"),
        ("TENURE_CERT", "hunter2" * 50, "TENURE_CERT.*too long"),
        ("TENURE_KEY", "-----BEGIN\nhunter2/a\n-----END", "TENURE_KEY.*does not exist"),
        ("api_key_file", "hunter2", "api_key_file in .*client.toml.*does not exist"),
        ("key", "hunter2", "key in .*client.toml.*does not exist"),
        ("TENURE_CONNECT_TIMEOUT", "hunter2", "TENURE_CONNECT_TIMEOUT"),
        ("TENURE_URL", "hunter2", "TENURE_URL.*must begin with"),
        ("TENURE_URL", "hunter2@a:7420", "neither a server"),
        ("TENURE_URL", "a:7420/?key=hunter2", "did you mean"),
        ("TENURE_URL", "http://a,hunter2", "each server"),
        ("TENURE_URL", "http://a#hunter2", "a #"),
        ("TENURE_URL", "http://me:hunter2/b@a", "port"),
        ("TENURE_URL", "http://me:[hunter2]@a", "port"),
        ("TENURE_URL", "sqlite://:hunter2@/a", "one slash"),
    ],
)
def test_misplaced_secret_is_not_shown(
    file: Path, proxy: Proxy, monkeypatch: pytest.MonkeyPatch, setting: str, value: str, why: str
) -> None:
    monkeypatch.setenv("TENURE_URL", proxy.url.replace("http:", "https:"))
    if setting.isupper():
        monkeypatch.setenv(setting, value)
    else:
        file.write_text(f'{setting} = "{value}"')
    with pytest.raises(tenure.SettingsError, match=why) as caught:
        tenure.Tenure().lock("a").acquire()
    assert "hunter2" not in "".join(traceback.format_exception(caught.value)) + str(caught.value.__context__)


def test_ipv6_unix_sockets_and_prefixes_work(start: Start, tmp_path: Path) -> None:
    server = start("--durability", "memory", "--listen", "[::1]:0", "--listen", f"unix:{tmp_path}/s")
    assert server.url.startswith("http://[::1]:")
    with (
        tenure.Tenure(f"{server.url}?prefix=x.", api_key=KEY) as locks,
        tenure.Tenure(f"unix:{tmp_path}/s", api_key=KEY) as unix,
    ):
        with locks.lock("ü b") as grant:
            assert dict(grant.tokens) == {"ü b": grant.token}
            assert unix.lock("x.ü b").try_acquire() is None
        revision = locks.table("t").create("a/b", 1)
        assert unix.table("x.t").get("a/b") == tenure.Row("a/b", 1, revision)


def test_next_server_is_used_if_one_is_gone(start: Start, url: str) -> None:
    gone = start("--durability", "memory")
    gone.stop()
    with tenure.Tenure(f"{gone.url},{url}", api_key=KEY, retry=0) as locks, locks.lock("a"):
        pass


def test_proxy_and_its_headers_are_used(proxy: Proxy, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TENURE_PROXY", proxy.url)
    monkeypatch.setenv("TENURE_HEADERS", "X-Tenant: a")
    # Only the proxy knows this name.
    with tenure.Tenure("http://locks.invalid?prefix=proxy.", api_key=KEY) as locks, locks.lock("a"):
        # The session's wait runs in the background.
        eventually(lambda: b"POST http://locks.invalid/v1/sessions/" in proxy.received)
    assert b"\r\nX-Tenant: a\r\n" in proxy.received


def test_own_authority_and_client_certificate_are_used(
    start: Start, run: Callable[..., Script], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority = Authority(tmp_path, "a")
    ca, cert, key = map(str, (authority.root, authority.certificate, authority.key))
    server = start("--durability", "memory", *authority.server_arguments())
    assert server.url.startswith("https:")
    with pytest.raises(tenure.UnavailableError, match="certificate") as caught:
        tenure.Tenure(server.url, api_key=KEY).lock("a").acquire()
    assert caught.value.is_final
    monkeypatch.setenv("TENURE_CA", ca)
    monkeypatch.setenv("TENURE_CERT", ca)
    monkeypatch.setenv("TENURE_KEY", str(authority.root_key))
    with pytest.raises(tenure.UnavailableError, match="alert certificate") as caught:
        tenure.Tenure(server.url, api_key=KEY).lock("a").acquire()
    assert caught.value.is_final
    monkeypatch.setenv("TENURE_CERT", cert)
    monkeypatch.setenv("TENURE_KEY", key)
    with tenure.Tenure(server.url, api_key=KEY) as locks, locks.lock("a"), locks.changes() as changes:
        locks.publish("t", "x" * 60_000)
        locks.lock("b").acquire().release()
        assert next(changes).name == "b"
    # An idle connection is checked before it is used again.
    again = """
        import eventlet; eventlet.monkey_patch()
        import tenure

        locks = tenure.Tenure()
        locks.why("a")
        print(locks.why("a")["name"], flush=True)
    """
    assert run(again, server.url, PYTHONWARNINGS="ignore").line() == "a"
