import re
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from commands import attempt, run, wait_until
from inputs import examples, package
from machine import boot

INSTALL, REMOVE = examples("Debian package")
[INSTALL_CLIENT] = examples("Debian package for clients")


def test_first_lock_is_granted_within_a_minute(debian: Path, record_property: Callable[[str, str], None]) -> None:
    with boot(debian) as machine:
        started = time.monotonic()
        assert machine.run(INSTALL).endswith("only one at a time")
        seconds = time.monotonic() - started
        record_property("from dpkg -i to the first lock", f"{seconds:.1f} s")
        assert seconds < 60
        assert machine.run(f"stat --format=%U /proc/{machine.server_process()}") == "tenure"
        assert machine.run("sudo dpkg --verify tenure; systemd-analyze verify --man=no tenure.service 2>&1") == ""
        assert "_tenure" in machine.run("source /usr/share/bash-completion/completions/tenure; complete -p tenure")


def test_tutorial_takes_its_first_lock_after_the_installation(debian: Path) -> None:
    [serve], [lock] = (examples(step, "learn/start.md") for step in ["1. Start a server", "2. Take a lock"])
    with boot(debian) as machine:
        machine.run(f"{INSTALL}sudo systemctl stop tenure")
        machine.run(f"touch ~/output; ({serve}) > ~/output 2>&1 &")
        wait_until("the server has started", lambda: "serving at" in machine.run("cat ~/output"))
        assert re.fullmatch(r"my turn, with token \d{16}", machine.run(f"cd ~/tenure-tutorial\n{lock}"))


def test_first_key_is_only_for_root_and_the_default_address(debian: Path) -> None:
    with boot(debian) as machine:
        machine.run(INSTALL)
        assert "sudo tenure keys add NAME --role lock" in machine.run("! tenure lock demo -- true 2>&1")
        machine.run("TENURE_API_KEY=$(sudo tenure keys add mine --role lock) tenure lock demo -- true")

        wait_until("the journal has the log", lambda: "key_made" in machine.run("sudo journalctl -u tenure"))
        assert machine.run("sudo cat /var/lib/tenure/api-key") not in machine.run("sudo journalctl")

        machine.run("sudo sed -i s/:7420/:7430/ /etc/tenure/tenure.toml; sudo systemctl restart tenure")
        assert machine.run("sudo tenure ls --url http://127.0.0.1:7430 || echo $?") == "77"


def test_service_keeps_locks_through_reload_crash_and_reboot(debian: Path) -> None:
    # Installed while systemd does not run, as in the image of a machine.
    run("cp", package("tenure_*.deb"), debian / "tenure.deb")
    run("chroot", debian, "dpkg", "-i", "/tenure.deb")
    with boot(debian) as machine:
        machine.run("sudo tenure acquire kept --ttl 1h; sudo systemctl reload tenure")
        wait_until("it has reloaded", lambda: '"reloaded"' in machine.run("sudo journalctl -u tenure"))
        crashed = machine.server_process()
        machine.run(f"sudo sh -c 'kill -KILL {crashed}'")
        wait_until("it runs again", lambda: machine.server_process() != crashed and machine.state() == "active")
    with boot(debian) as machine:
        machine.run("sudo tenure who -q kept")


def test_upgrade_and_removal_keep_the_data(debian: Path, tmp_path: Path) -> None:
    run("dpkg-deb", "--raw-extract", package("tenure_*.deb"), tmp_path / "newer")
    run("sed", "-i", "s/^Version: .*/&+1/", tmp_path / "newer/DEBIAN/control")
    run("dpkg-deb", "-Znone", "--build", tmp_path / "newer", debian / "newer.deb")
    settings, upgrade = debian / "etc/tenure/tenure.toml", "sudo dpkg -i /newer.deb"
    with boot(debian) as machine:
        machine.run(INSTALL + "sudo tenure acquire kept --ttl 1h")
        settings.write_text(settings.read_text() + "# changed")
        token, old = machine.next_token(), machine.server_process()
        machine.run(upgrade)
        assert machine.server_process() not in {0, old}

        machine.run(REMOVE)
        assert machine.state() == "inactive"
        machine.run(upgrade)
        assert machine.state() == "active"
        assert settings.read_text().endswith("# changed")

        machine.run(f"sudo systemctl disable --now tenure; {upgrade}")
        assert machine.state() == "inactive", "the operator has disabled it"

        assert "/var/lib/tenure was kept" in machine.run("sudo dpkg --purge tenure")
        assert machine.run("sudo find /etc /usr -name '*tenure*'") == ""
        machine.run(f"{upgrade}; sudo tenure who -q kept")
        assert machine.next_token() > token


def test_client_package_has_no_service_user_or_settings(debian: Path) -> None:
    with boot(debian) as machine:
        machine.run(INSTALL_CLIENT)
        assert machine.run("sudo tenure lock -n demo -- echo RAN || echo $?") == "69"
        assert machine.run("sudo find /etc /usr/lib /var/lib -name '*tenure*' ! -path '/var/lib/dpkg/*'") == ""
        assert machine.run("! getent passwd tenure && sudo dpkg --verify tenure-client") == ""
        assert "_tenure" in machine.run("source /usr/share/bash-completion/completions/tenure; complete -p tenure")


def test_each_package_replaces_the_other_and_keeps_the_data(debian: Path) -> None:
    installed = "dpkg-query --show --showformat='${db:Status-Status} ${Package}\\n' 'tenure*' | grep ^installed"
    settings = debian / "etc/tenure/tenure.toml"
    with boot(debian) as machine:
        machine.run(INSTALL_CLIENT + INSTALL + "sudo tenure acquire kept --ttl 1h")
        settings.write_text(settings.read_text() + "# changed")
        token = machine.next_token()

        machine.run(INSTALL_CLIENT)
        assert machine.run(installed) == "installed tenure-client"
        assert machine.state() == "inactive"
    with boot(debian) as machine:
        assert machine.run("sudo tenure lock -n demo -- echo RAN || echo $?") == "69"

        machine.run(f"{INSTALL}sudo tenure who -q kept")
        assert machine.run(installed) == "installed tenure"
        assert machine.next_token() > token
        assert settings.read_text().endswith("# changed")

        machine.run(f"{INSTALL_CLIENT}sudo dpkg --purge tenure")
        assert machine.run("sudo dpkg --verify tenure-client") == ""
        assert (debian / "var/lib/tenure/api-key").exists()


@pytest.mark.parametrize("name", ["tenure", "tenure-client"])
def test_manual_pages_and_licenses_are_complete(name: str, tmp_path: Path) -> None:
    run("dpkg-deb", "--extract", package(f"{name}_*.deb"), tmp_path)
    pages = {page.name: attempt("man", "--warnings", "-l", page) for page in tmp_path.glob("usr/share/man/man1/*")}
    assert {name: page.stderr for name, page in pages.items() if page.stderr or page.returncode} == {}
    assert "--url" in pages["tenure.1.gz"].stdout
    assert "tenure serve --listen 0.0.0.0:7420" in pages["tenure-serve.1.gz"].stdout
    licenses = (tmp_path / f"usr/share/doc/{name}/LICENSE-THIRD-PARTY").read_text()
    assert "Tokio Contributors" in licenses
    assert "Lua.org, PUC-Rio" in licenses
    assert "proptest" not in licenses


@pytest.mark.parametrize("name", ["tenure", "tenure-client"])
def test_changelog_is_included(name: str) -> None:
    assert f"./usr/share/doc/{name}/CHANGELOG.md" in run("dpkg-deb", "--contents", package(f"{name}_*.deb")).split()


@pytest.mark.parametrize("name", ["tenure", "tenure-client"])
def test_lintian_finds_no_error(name: str) -> None:
    run("lintian", "--allow-root", "--fail-on=error", package(f"{name}_*.deb"))
