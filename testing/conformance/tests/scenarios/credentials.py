"""Keys and certificates that are replaced while the client runs."""

import shutil

from driver import Driver
from faults import problem, respond, when
from fixture import Fixture
from harness.certificates import Authority
from harness.servers import KEY
from scenarios.registry import LOST, NO_REPLY, rule
from scenarios.steps import LONG_TTL, SHORT_TTL, TTL, expect_cause, expect_held, queue, refuse_comparisons


@rule(26, finds={"reads_key_once": LOST})
async def holder_and_waiter_outlast_a_rotated_key(fixture: Fixture) -> None:
    refuse_comparisons(fixture)
    cluster, file = fixture.cluster, fixture.cluster.directory / "key"
    file.write_text((await cluster.call("POST", "/v1/keys", {"name": "job", "roles": ["lock", "read"]}))["key"])
    driver = await fixture.start_driver(TTL, TENURE_API_KEY_FILE=str(file))
    token = await driver.acquire("a")
    blocker = await queue(fixture, driver)
    file.write_text((await cluster.call("POST", "/v1/keys/job/rotate", {"overlap": 2}))["key"] + "\n")
    await expect_held(fixture, driver, "a", token)
    await cluster.release(blocker)
    await driver.expect_grant("waiter")


@rule(26, finds={"ignores_auth_failures": "got `error limit`"})
async def key_is_read_again_after_too_many_wrong_keys(fixture: Fixture) -> None:
    cluster, file = fixture.cluster, fixture.cluster.directory / "key"
    old = (await cluster.call("POST", "/v1/keys", {"name": "job", "roles": ["lock", "read"]}))["key"]
    file.write_text(old)
    fixture.proxy.removes_upgrade = True
    driver = await fixture.start_driver(LONG_TTL, TENURE_API_KEY_FILE=str(file))
    await driver.acquire("a")
    file.write_text((await cluster.call("POST", "/v1/keys/job/rotate", {"overlap": 3600}))["key"])
    limit = problem(429, "limit", limit="auth_failures", max=10, retry_after=1)
    fixture.proxy.request_faults["acquire"] = when(lambda acquire: old.encode() in acquire.request, respond(limit))
    await driver.acquire("b")


@rule(26, finds={"uses_empty_key": "got `error unauthenticated`"})
async def empty_or_missing_key_file_keeps_the_old_key(fixture: Fixture) -> None:
    file = fixture.cluster.directory / "key"
    file.write_text(KEY)
    driver = await fixture.start_driver(LONG_TTL, TENURE_API_KEY_FILE=str(file))
    await driver.acquire("a")
    file.write_text("")
    fixture.proxy.close_connections()
    await driver.acquire("b")
    file.unlink()
    fixture.proxy.close_connections()
    await driver.acquire("c")


@rule(26, finds={"reads_certificates_once": NO_REPLY})
async def replaced_authority_and_client_certificate_are_read(fixture: Fixture) -> None:
    driver, old, new = await hold_over_tls(fixture, LONG_TTL)
    fixture.proxy.tls = new.server_context(clients=old)
    shutil.copy(new.root, old.root)
    fixture.proxy.close_connections()
    await driver.acquire("b")
    fixture.proxy.tls = new.server_context(clients=new)
    shutil.copy(new.certificate, old.certificate)
    shutil.copy(new.key, old.key)
    fixture.proxy.close_connections()
    await driver.acquire("c")


@rule(26, finds={"uses_partial_certificates": NO_REPLY})
async def half_written_certificates_keep_the_old_ones(fixture: Fixture) -> None:
    driver, authority, _ = await hold_over_tls(fixture, LONG_TTL)
    for file in (authority.root, authority.certificate):
        file.write_text(file.read_text()[:200])
    fixture.proxy.close_connections()
    await driver.acquire("b")


@rule(26, finds={"loss_without_cause": "does not name its cause"})
async def loss_names_a_rejected_key(fixture: Fixture) -> None:
    driver = await fixture.start_driver(SHORT_TTL)
    await driver.acquire("a")
    rejection = problem(401, "unauthenticated", detail="this API key is not known here")
    fixture.proxy.request_faults = {verb: respond(rejection) for verb in ("keepalive", "wait")}
    await expect_cause(driver, "a", r"\b401\b|unauthenticated|API key")


@rule(26, finds={"loss_without_cause": "does not name its cause"})
async def loss_names_an_unknown_certificate(fixture: Fixture) -> None:
    driver, known, unknown = await hold_over_tls(fixture, TTL)
    fixture.proxy.tls = unknown.server_context(clients=known)
    fixture.proxy.close_connections()
    await expect_cause(driver, "a", "TLS|SSL|certificat")


async def hold_over_tls(fixture: Fixture, ttl: float) -> tuple[Driver, Authority, Authority]:
    """Acquires the lock `a` with the files of the first authority. The second is for the scenario."""
    first, second = (Authority(fixture.cluster.directory, name) for name in ("first", "second"))
    fixture.proxy.tls = first.server_context(clients=first)
    files = {"TENURE_CA": str(first.root), "TENURE_CERT": str(first.certificate), "TENURE_KEY": str(first.key)}
    driver = await fixture.start_driver(ttl, **files)
    await driver.acquire("a")
    return driver, first, second
