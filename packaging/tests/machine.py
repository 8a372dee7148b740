"""A fresh Debian that runs systemd, without a network."""

import contextlib
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from commands import attempt, find_child, run, running, wait_until
from inputs import PACKAGES


@dataclass
class Machine:
    init: int

    def run(self, script: str) -> str:
        """Runs a script as a user with sudo, in the directory of the packages."""
        shell = ["setpriv", "--reuid=user", "--regid=user", "--clear-groups", "--reset-env", "bash", "-ec"]
        return run("nsenter", "--all", f"--target={self.init}", *shell, f"cd /packages\n{script}")

    def state(self) -> str:
        return self.run("systemctl show --value --property=ActiveState tenure")

    def server_process(self) -> int:
        return int(self.run("systemctl show --value --property=MainPID tenure"))

    def next_token(self) -> int:
        return int(self.run("sudo tenure lock tokens -- printenv TENURE_TOKEN"))


@contextlib.contextmanager
def boot(root: Path) -> Iterator[Machine]:
    nspawn = ["systemd-nspawn", "--quiet", "--boot", f"--directory={root}", f"--bind-ro={PACKAGES}:/packages"]
    nspawn += ["--private-network", "--register=no", "--keep-unit", "--link-journal=no", "--console=pipe"]
    with (
        _control_group() as group,
        running("sh", "-ec", 'echo $$ > "$0/cgroup.procs"; exec "$@"', group, *nspawn) as process,
    ):
        wait_until("systemd runs", lambda: find_child(process, {"systemd"}) or process.poll() is not None)
        init = find_child(process, {"systemd"})
        assert init, "systemd-nspawn has failed"
        has_booted = ["nsenter", "--all", f"--target={init}", "systemctl", "is-active", "multi-user.target"]
        wait_until("Debian has booted", lambda: attempt(*has_booted).returncode == 0)
        yield Machine(init)


@contextlib.contextmanager
def _control_group() -> Iterator[Path]:
    """A new group below that of the tests, for systemd to manage."""
    group = Path(tempfile.mkdtemp(prefix="tenure-", dir="/sys/fs/cgroup"))
    try:
        yield group
    finally:
        wait_until("its processes have ended", lambda: attempt("find", group, "-type", "d", "-delete").returncode == 0)
