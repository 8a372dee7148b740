"""Runs the image as a container engine does: as process 1, with the image's user, command and variables, a read-only
root and an address of its own."""

import contextlib
import json
import os
import shlex
import signal
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from commands import WAIT_SECONDS_MAX, attempt, find_child, run, wait_until
from network import RESOLV_CONF, Network

# The names of the program, as the first process of a container.
_PROGRAMS = {"tenure", "server"}


class Image:
    def __init__(self, archive: Path, directory: Path) -> None:
        run("tar", "-xf", archive, "-C", directory)
        [manifest] = json.loads((directory / "manifest.json").read_text())
        self.tag: str = manifest["RepoTags"][0].rpartition("/")[2]
        self.config: dict[str, Any] = json.loads((directory / manifest["Config"]).read_text())["config"]
        self.root = directory / "root"
        self.root.mkdir()
        for layer in manifest["Layers"]:
            run("tar", "--numeric-owner", "-xf", directory / layer, "-C", self.root)


@dataclass
class Container:
    image: Image
    address: str
    process: subprocess.Popen[bytes]
    variables: list[str]
    log: Path

    def exec(self, *words: str) -> subprocess.CompletedProcess[str]:
        user, group = self.image.config["User"].split(":")
        enter = ["/usr/bin/nsenter", f"--target={self._first_process()}", "--mount", "--net", "--pid", "--root", "--wd"]
        return attempt("env", "-i", *self.variables, *enter, f"--setuid={user}", f"--setgid={group}", *words)

    def is_healthy(self) -> bool:
        return self.exec(*self.image.config["Healthcheck"]["Test"][1:]).returncode == 0

    def is_ready(self) -> bool:
        return self.exec("tenure", "health").returncode == 0

    def send_signal(self, number: signal.Signals) -> None:
        os.kill(self._first_process(), number)

    def wait(self) -> int:
        return self.process.wait(WAIT_SECONDS_MAX)

    def stop(self) -> None:
        self.send_signal(signal.SIGTERM)
        assert self.wait() == 0

    def kill(self) -> None:
        if first := find_child(self.process, _PROGRAMS):
            with contextlib.suppress(ProcessLookupError):
                os.kill(first, signal.SIGKILL)
        # unshare has stopped if its child has.
        self.process.send_signal(signal.SIGCONT)
        self.wait()

    def _first_process(self) -> int:
        first = find_child(self.process, _PROGRAMS)
        assert first, f"the container has ended: {self.log.read_text()}"
        return first


class Engine:
    def __init__(self, image: Image, network: Network, directory: Path) -> None:
        self.image, self.network, self.directory = image, network, directory
        self._containers: list[Container] = []

    def create_volume(self) -> Path:
        """A new volume has the owner and mode of the image's directory."""
        volume = Path(tempfile.mkdtemp(dir=self.directory)) / "data"
        run("cp", "--archive", self.image.root / "data", volume)
        return volume

    def start(
        self,
        arguments: Sequence[str] = (),
        *,
        mounts: Mapping[str, Path] | None = None,
        variables: Sequence[str] = (),
        entrypoint: Sequence[str] = (),
    ) -> Container:
        config, address = self.image.config, self.network.add_namespace()
        root, log = self.directory / address, self.directory / f"{address}.log"
        volumes = {path: self.create_volume() for path in config["Volumes"]}
        script = self._prepare_root(root, {**volumes, **(mounts or {})})
        variables = [*config["Env"], *variables]
        command = ["nsenter", f"--net=/run/netns/{address}", "unshare", "--mount", "--pid", "--fork"]
        command += ["sh", "-ec", f'{script}\nexec "$@"', "sh", "env", "-i", *variables]
        command += ["/usr/sbin/chroot", f"--userspec={config['User']}", str(root)]
        command += [*(entrypoint or config["Entrypoint"]), *(arguments or config["Cmd"])]
        with log.open("wb") as output:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        self._containers.append(Container(self.image, address, process, variables, log))
        wait_until("the program runs", lambda: find_child(process, _PROGRAMS) or process.poll() is not None)
        return self._containers[-1]

    def close(self) -> None:
        for container in self._containers:
            container.kill()
            # Shown if the test has failed.
            print(f"--- {container.address}\n{container.log.read_text()}")

    def _prepare_root(self, root: Path, mounts: Mapping[str, Path]) -> str:
        """Creates the root with its mount points, and returns the script that mounts them."""
        run("cp", "--archive", "--link", self.image.root, root)
        (root / "etc/resolv.conf").write_text(RESOLV_CONF)
        (root / "proc").mkdir()
        commands = [["--bind", "--read-only", str(root), str(root)], ["-t", "proc", "proc", f"{root}/proc"]]
        devices = {path: Path(path) for path in ("/dev/null", "/dev/random", "/dev/urandom")}
        for path, source in {**devices, **mounts}.items():
            target = root / path.lstrip("/")
            (target if source.is_dir() else target.parent).mkdir(parents=True, exist_ok=True)
            target.touch()
            commands.append(["--bind", str(source), str(target)])
        return "\n".join(shlex.join(["mount", *words]) for words in commands)
