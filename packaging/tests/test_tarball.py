from pathlib import Path

from inputs import examples
from machine import boot


def test_tarball_is_installed_upgraded_and_removed(debian: Path) -> None:
    install, remove = examples("Tarball")
    with boot(debian) as machine:
        machine.run(install)
        token = machine.next_token()
        assert (debian / "usr/local/share/doc/tenure/LICENSE-MIT").exists()
        assert machine.run("find /usr/local ! -user root") == ""

        machine.run(f"{install.splitlines()[0]}; sudo systemctl daemon-reload; sudo systemctl restart tenure")
        assert machine.next_token() > token

        machine.run(remove)
        assert machine.state() == "inactive"
        assert machine.run("find /usr/local -type f") == ""
        assert (debian / "var/lib/tenure/api-key").exists()
