import json
import signal
import ssl
from pathlib import Path

import pytest
import yaml

from commands import wait_until
from containers import Engine, Image
from inputs import ROOT, examples
from network import get
from postgres import URL, Postgres


def test_new_container_finds_the_locks_in_the_volume(engine: Engine) -> None:
    _, start, acquire = examples("Container")[0].splitlines()
    arguments, mounts = start.split(engine.image.tag)[1].split(), {"/data": engine.create_volume()}
    first = engine.start(arguments, mounts=mounts)
    wait_until("it serves other hosts", lambda: get(f"http://{first.address}:7420/readyz")[0] == 200)
    assert first.is_healthy()
    assert first.exec(*acquire.split()[3:], "--ttl=1h").returncode == 0
    first.stop()
    assert (mounts["/data"] / "api-key").read_text().strip() in first.log.read_text()

    second = engine.start(mounts=mounts, variables=["TENURE_INSECURE=1"])
    wait_until("it is ready", second.is_ready)
    assert second.exec("tenure", "who", "-q", "demo").returncode == 0


def test_plain_http_is_not_the_default(engine: Engine) -> None:
    container = engine.start()
    assert container.wait() == 64
    assert "--insecure" in container.log.read_text()


def test_health_check_follows_the_settings_and_fails_for_a_frozen_server(engine: Engine, secrets: Path) -> None:
    settings = engine.directory / "tenure.toml"
    settings.write_text('[server]\nlisten = ["0.0.0.0:9000"]\n')
    mounts = {"/tls": secrets / "tenure-tls", "/etc/tenure/tenure.toml": settings}
    container = engine.start(
        ["serve", "--tls-cert=/tls/tls.crt"], mounts=mounts, variables=["TENURE_TLS_KEY=/tls/tls.key"]
    )
    wait_until("it is ready", lambda: get(f"https://{container.address}:9000/readyz")[0] == 200)
    assert container.is_healthy()
    container.send_signal(signal.SIGSTOP)
    assert not container.is_healthy()


def test_server_that_waits_for_its_database_is_healthy(engine: Engine, postgres: Postgres, secrets: Path) -> None:
    variables = [f"TENURE_STORE={URL}", "TENURE_API_KEY_FILE=/secrets/api-key", "TENURE_INSECURE=1"]
    container = engine.start(mounts={"/secrets": secrets / "tenure"}, variables=variables)
    wait_until("it is ready", container.is_ready)
    postgres.stop()
    wait_until("it misses the database", lambda: not container.is_ready())
    assert container.is_healthy()
    postgres.start()
    wait_until("it is ready again", container.is_ready)


@pytest.mark.parametrize("entrypoint", [[], ["/server"]], ids=["default", "server"])
def test_compose_file_replaces_doubledutch(engine: Engine, secrets: Path, entrypoint: list[str]) -> None:
    [service] = yaml.safe_load((ROOT / "docker-compose.yml").read_text())["services"].values()
    files = {"crt": "tenure-tls/tls.crt", "key": "tenure-tls/tls.key", "API-key": "tenure/api-key"}
    mounts = {secret["target"]: secrets / files[secret["source"]] for secret in service["secrets"]}
    container = engine.start(service["command"], mounts=mounts, entrypoint=entrypoint)
    wait_until("it is ready", container.is_ready)
    _, body = get(f"https://{container.address}:8000/getlock?lockname=a&auth={mounts['/config.txt'].read_text()}")
    assert json.loads(body)["lockacquired"]
    assert container.is_healthy()
    assert container.exec("curl", "-f", "https://localhost:8000/status").returncode == 0


def test_image_has_public_authorities(image: Image) -> None:
    authorities = ssl.create_default_context(cafile=image.root / "etc/ssl/certs/ca-certificates.crt").get_ca_certs()
    assert "ISRG Root X1" in str(authorities)


def test_client_trusts_the_authorities_of_the_image(engine: Engine, secrets: Path) -> None:
    mounts, key = {"/tls": secrets / "tenure-tls", "/key": secrets / "tenure/api-key"}, "--api-key-file=/key"
    server = engine.start(["serve", key, "--tls-cert=/tls/tls.crt", "--tls-key=/tls/tls.key"], mounts=mounts)
    engine.network.publish("tenure", [server.address])
    wait_until("it is ready", server.is_ready)
    mounts["/etc/ssl/certs/ca-certificates.crt"] = secrets / "tenure-tls/tls.crt"
    assert engine.start(["ls", key, "--url=https://tenure:7420"], mounts=mounts).wait() == 0
