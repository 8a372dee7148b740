"""Shuts down a machine that runs a systemd unit of the manual."""

import re
from pathlib import Path

import pytest

from commands import run, wait_until
from inputs import ROOT, examples
from machine import Machine, boot

INSTALL, _ = examples("Debian package")
[INSTALL_CLIENT] = examples("Debian package for clients")

# A server that the shutdown does not stop, as if it were on another machine.
REMOTE_SERVER = """
[Unit]
DefaultDependencies=no
[Service]
Type=notify
ExecStart=tenure serve --listen 127.0.0.2:7420 --data /var/lib/tenure
[Install]
WantedBy=multi-user.target
"""
# The only way from the default address to that server. It is ordered as ifupdown's service is.
NETWORK = """
[Unit]
DefaultDependencies=no
Wants=network.target
Before=network.target network-online.target shutdown.target
Conflicts=shutdown.target
[Service]
ExecStart=systemd-socket-activate --listen=127.0.0.1:7420 /lib/systemd/systemd-socket-proxyd 127.0.0.2:7420
[Install]
WantedBy=multi-user.target network-online.target
"""
# Completes a fragment.
LOCK_SERVICE = """
[Service]
User=report
ExecStart=tenure lock nightly/report -- /usr/local/bin/report.sh
"""
# Works until the test writes a line to the pipe.
COMMAND = """#!/bin/sh
exec >> ~/events 3<> ~/finish
trap 'echo SIGTERM' TERM
echo begun
until read -r line <&3; do :; done
echo finished
"""


def find_units() -> dict[str, str]:
    """The units and fragments in code blocks, by their page and line."""
    units = {}
    for page in [ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md"))]:
        text = page.read_text()
        for block in re.finditer(r"(?ms)^ *```\w*\n(.*?)^ *```", text):
            if re.search(r"(?m)^ *\[(Unit|Service)\]$", block[1]):
                line = text.count("\n", 0, block.start()) + 1
                units[f"{page.relative_to(ROOT)}:{line}"] = block[1]
    return units


CLIENT_UNITS = find_units()
[DATA_DROP_IN] = [CLIENT_UNITS.pop(place) for place in list(CLIENT_UNITS) if "operate/install.md" in place]


@pytest.mark.parametrize("server", ["local", "remote"])
@pytest.mark.parametrize("place", CLIENT_UNITS)
def test_shutdown_lets_the_command_finish_and_report(debian: Path, place: str, server: str) -> None:
    unit = CLIENT_UNITS[place]
    is_job = "tenure schedule" in unit
    write_unit(debian, "report.service", unit if "ExecStart=" in unit else unit + LOCK_SERVICE)
    events = debian / "home/report/events"
    with boot(debian) as machine:
        start_server(machine, debian, server)
        add_user_and_command(machine, debian)
        machine.run("sudo systemctl start report")
        if is_job:
            wait_until("the job exists", lambda: "nightly/report" in machine.run("sudo tenure jobs || true"))
            machine.run("sudo tenure jobs rerun nightly/report --reason test")
        wait_until("the command runs", lambda: events.exists() and "begun" in events.read_text())

        shut_down_until_it_waits_for_the_unit(machine)
        if not is_job:
            wait_until("the command has its signal", lambda: "SIGTERM" in events.read_text())
        if not has_server(machine):
            # The unit would delay the shutdown for its whole TTL.
            machine.run("sudo systemctl kill --signal=KILL report || true")
            pytest.fail("the shutdown has cut the command off from its server")
        (debian / "home/report/finish").write_text("\n")
        wait_until("the machine is off", lambda: not Path(f"/proc/{machine.init}").exists())

    assert events.read_text().split() == (["begun", "finished"] if is_job else ["begun", "SIGTERM", "finished"])
    with boot(debian) as machine:
        wait_until("the server answers", lambda: has_server(machine))
        assert machine.run("sudo tenure who -q nightly/report || echo $?") == "1", "the lock is free"
        if is_job:
            assert "ok" in machine.run("sudo tenure jobs nightly/").split()


@pytest.mark.parametrize("mode", ["control-group", "mixed", "process"])
def test_stop_gives_the_command_one_sigterm(debian: Path, mode: str) -> None:
    write_unit(debian, "report.service", f"[Unit]\nStartLimitIntervalSec=0\n{LOCK_SERVICE}KillMode={mode}\n")
    events = debian / "home/report/events"
    with boot(debian) as machine:
        start_server(machine, debian, "local")
        add_user_and_command(machine, debian)
        # Signals that arrive together count as one, so a single stop proves little.
        for _ in range(10):
            machine.run("sudo systemctl start report")
            wait_until("the command runs", lambda: events.exists() and "begun" in events.read_text())
            machine.run("sudo systemctl stop --no-block report")
            wait_until("the command has its signal", lambda: "SIGTERM" in events.read_text())
            (debian / "home/report/finish").write_text("\n")
            machine.run("sudo systemctl stop report")
            assert events.read_text().split() == ["begun", "SIGTERM", "finished"]
            events.unlink()


def test_service_keeps_its_data_in_another_directory(debian: Path) -> None:
    move, start = examples("Another data directory")
    tenure = "sudo TENURE_API_KEY_FILE=/srv/tenure/api-key tenure"
    with boot(debian) as machine:
        machine.run(f"{INSTALL}sudo tenure acquire old --ttl 1h\n{move}")
        machine.run("! sudo systemctl start tenure")
        wait_until("it says why", lambda: "Read-only file system" in machine.run("sudo journalctl -u tenure"))

        write_unit(debian, "tenure.service.d/override.conf", DATA_DROP_IN)
        machine.run(f"sudo systemctl daemon-reload\n{start}{tenure} acquire new --ttl 1h")
    with boot(debian) as machine:
        machine.run(f"{tenure} who -q old; {tenure} who -q new")


def test_service_takes_its_key_from_a_credential(debian: Path) -> None:
    [lines] = re.findall(r"`(\[Service\])` and `(.*?)`", (ROOT / "docs/operate/cluster.md").read_text())
    tenure = "sudo TENURE_API_KEY_FILE=/etc/tenure/key tenure"
    with boot(debian) as machine:
        machine.run(f"{INSTALL}sudo sh -c 'umask 077; systemd-id128 new > /etc/tenure/key'")
        write_unit(debian, "tenure.service.d/override.conf", "\n".join(lines))
        machine.run(f"sudo systemctl daemon-reload; sudo systemctl restart tenure; {tenure} acquire kept --ttl 1h")
    with boot(debian) as machine:
        machine.run(f"{tenure} who -q kept")


def write_unit(root: Path, name: str, text: str) -> None:
    path = root / "etc/systemd/system" / name
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)


def start_server(machine: Machine, root: Path, server: str) -> None:
    if server == "local":
        machine.run(INSTALL)
    else:
        write_unit(root, "remote.service", REMOTE_SERVER)
        write_unit(root, "networking.service", NETWORK)
        machine.run(f"{INSTALL_CLIENT}sudo systemctl enable --now remote networking")
    wait_until("the server answers", lambda: has_server(machine))


def has_server(machine: Machine) -> bool:
    return machine.run("sudo tenure health > /dev/null || echo $?") == ""


def add_user_and_command(machine: Machine, root: Path) -> None:
    command = root / "usr/local/bin/report.sh"
    command.write_text(COMMAND)
    run("chmod", "755", command)
    machine.run("sudo useradd --create-home report; sudo -u report mkfifo ~report/finish")
    machine.run("sudo tenure keys add report --role lock --invite | sudo -H -u report tenure login -")


def shut_down_until_it_waits_for_the_unit(machine: Machine) -> None:
    """Returns when systemd has stopped all that it may stop before `report.service`."""

    def running_jobs() -> list[str]:
        return re.findall(r"(\S+) +\w+ +running", machine.run("sudo systemctl list-jobs"))

    machine.run("sudo systemctl poweroff")
    wait_until("only the unit delays the shutdown", lambda: running_jobs() == ["report.service"])
