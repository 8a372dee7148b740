"""The image and the compose file, with Docker."""

import json
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from commands import attempt, run, wait_until
from harness.certificates import LEAF, create_certificate
from harness.databases import Postgres
from inputs import ROOT, examples
from network import get
from node.contenders import OUTAGE_TTL, holder_and_waiter
from node.manual import follow

KEY = "a-key-for-all-servers-of-a-test"


@pytest.fixture(autouse=True)
def _no_containers() -> Iterator[None]:
    yield
    for container in run("docker", "ps", "--all", "--quiet").split():
        # Shown if the test has failed.
        print(attempt("docker", "logs", container).stderr)
        run("docker", "rm", "--force", container)
    run("docker", "volume", "prune", "--force")


@pytest.fixture
def tls(tmp_path: Path) -> list[str]:
    """The flags that mount a certificate for the user of the image, where DoubleDutch has it."""
    create_certificate(Path("server.crt"), *LEAF)
    os.chown("server.key", 65532, 65532)
    return [f"--volume={tmp_path}/server.crt:/certificate.crt", f"--volume={tmp_path}/server.key:/privateKey.key"]


def test_new_container_finds_the_locks_in_the_volume(image: str) -> None:
    follow(examples("Container")[0])
    run("docker", "exec", "tenure", "tenure", "acquire", "lasting", "--ttl=1h")
    assert get("http://127.0.0.1:7420/readyz")[0] == 200
    log = attempt("docker", "logs", "tenure")
    key = Path("/var/lib/docker/volumes/tenure/_data/api-key").read_text()
    assert Path("api-key").read_text() == key
    assert key.strip() not in log.stdout + log.stderr
    run("docker", "stop", "tenure")
    assert run("docker", "wait", "tenure") == "0"
    second = start("--volume=tenure:/data", "--env=TENURE_INSECURE=1", image)
    run("docker", "exec", second, "tenure", "who", "-q", "lasting")


def test_plain_http_is_not_the_default(image: str) -> None:
    done = attempt("docker", "run", image)
    assert done.returncode == 64
    assert "--insecure" in done.stderr


def test_health_check_follows_the_settings_and_fails_for_a_frozen_server(image: str, tls: list[str]) -> None:
    Path("tenure.toml").write_text('[server]\nlisten = ["0.0.0.0:9000"]\n')
    settings = [f"--volume={Path.cwd()}/tenure.toml:/etc/tenure/tenure.toml", "--env=TENURE_TLS_KEY=/privateKey.key"]
    container = start(*tls, *settings, "--health-retries=1", image, "serve", "--tls-cert=/certificate.crt")
    wait_for_health(container, "healthy")
    run("docker", "kill", "--signal=STOP", container)
    wait_for_health(container, "unhealthy")


def test_server_that_waits_for_its_database_is_healthy(image: str, postgres: Postgres) -> None:
    variables = [f"TENURE_STORE=postgres://tenure@{postgres.host}/tenure", f"TENURE_API_KEY={KEY}", "TENURE_INSECURE=1"]
    container = start(*(f"--env={variable}" for variable in variables), image)
    postgres.stop()
    wait_until("it misses the database", lambda: not is_ready(container))
    _, *check = json.loads(run("docker", "inspect", "--format={{json .Config.Healthcheck.Test}}", container))
    run("docker", "exec", container, *check)
    postgres.start()
    wait_until("it is ready again", lambda: is_ready(container))


def test_client_trusts_the_authorities_of_the_image(image: str, tls: list[str]) -> None:
    key = f"--env=TENURE_API_KEY={KEY}"
    server = start(*tls, key, image, "serve", "--tls-cert=/certificate.crt", "--tls-key=/privateKey.key")
    authorities = f"--volume={Path.cwd()}/server.crt:/etc/ssl/certs/ca-certificates.crt"
    run("docker", "run", key, authorities, f"--link={server}:tenure", image, "ls", "--url=https://tenure:7420")


def test_program_and_health_check_of_doubledutch_work(image: str, tls: list[str]) -> None:
    container = start(*tls, "--entrypoint=/server", image, "8000", "a", KEY)
    run("docker", "exec", container, "curl", "-f", "https://localhost:8000/status")


@pytest.mark.parametrize("owner", [0, 1000])
def test_compose_file_reads_a_private_key_and_keeps_locks(owner: int) -> None:
    shutil.copy(ROOT / "packaging/doubledutch/docker-compose.yml", ".")
    Path("SSL").mkdir()
    create_certificate(Path("SSL/certificate.crt"), *LEAF)
    os.rename("SSL/certificate.key", "SSL/privateKey.key")
    os.chown("SSL/privateKey.key", owner, owner)
    assert Path("SSL/privateKey.key").stat().st_mode & 0o777 == 0o600
    Path("config.txt").write_text(KEY)
    run("docker", "compose", "up", "--wait")
    assert json.loads(get(f"https://127.0.0.1:8000/getlock?lockname=a&auth={KEY}")[1])["lockacquired"]
    os.environ.update(TENURE_URL="https://127.0.0.1:8000", TENURE_CA="SSL/certificate.crt", TENURE_API_KEY=KEY)
    with holder_and_waiter(OUTAGE_TTL):
        run("docker", "compose", "up", "--wait", "--force-recreate")


def start(*arguments: str) -> str:
    container = run("docker", "run", "--detach", "--read-only", "--health-interval=1s", *arguments)
    wait_until("it is ready", lambda: is_ready(container))
    return container


def is_ready(container: str) -> bool:
    return attempt("docker", "exec", container, "tenure", "health").returncode == 0


def wait_for_health(container: str, state: str) -> None:
    words = ["docker", "inspect", "--format={{.State.Health.Status}}", container]
    wait_until(f"it is {state}", lambda: run(*words) == state, interval_seconds=1)
