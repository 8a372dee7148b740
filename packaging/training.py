"""The load for profile-guided optimisation: locks over HTTP and the Redis port, with each kind of storage."""

import secrets
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from harness.processes import HOST, reserve_port
from harness.servers import KEY, Server, environment, spawn_cluster
from harness.waiting import eventually

RELEASE = "if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call('del',KEYS[1]) else return 0 end"
# Seconds.
TIMEOUT = 120
# The number of clients, and the cycles of each.
REDIS_LOADS = [(1, 500), (64, 100)]


def main(program: Path) -> None:
    """Loads one node, three nodes, and a server over a database."""
    _train(program, 1)
    _train(program, 3)
    _train(program, 1, "--store=sqlite:locks.db")


def _train(program: Path, size: int, *flags: str) -> None:
    """Starts so many nodes, and loads the last."""
    with TemporaryDirectory() as directory, ExitStack() as cleanup:
        nodes = [Server(cleanup, Path(directory), "--drain=0s", *flags, program=program) for _ in range(size)]
        for node in nodes:
            redis_port = reserve_port(cleanup)
            node.arguments.append(f"--redis-listen={HOST}:{redis_port}")
            # A killed process would write no profile.
            node.end_signal = signal.SIGTERM
        spawn_cluster(nodes)
        nodes[-1].wait_for_banner()
        variables, health = environment({"TENURE_URL": nodes[-1].url}), [str(program), "health", "--ready"]
        eventually(lambda: subprocess.run(health, env=variables, check=False, capture_output=True).returncode == 0)
        bench = "bench --clients=1,64 --for=1s --rounds=1 --held=0 --waiters=0"
        subprocess.run([program, *bench.split()], env=variables, check=True, timeout=TIMEOUT)
        for clients, cycles in REDIS_LOADS:
            _load_redis_port(redis_port, clients, cycles)


def _load_redis_port(port: int, clients: int, cycles: int) -> None:
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_connection((HOST, port), TIMEOUT)) for _ in range(clients)]
        readers = [stack.enter_context(it.makefile("rb")) for it in sockets]

        def call_all(*command: str, reply: bytes = b"+OK") -> None:
            for client, connection in enumerate(sockets):
                words = [word.format(client=client) for word in command]
                request = f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
                connection.sendall(request.encode())
            if errors := {reader.readline().strip() for reader in readers} - {reply}:
                sys.exit(f"{command[0]} has failed: {errors}")

        call_all("AUTH", KEY)
        for _ in range(cycles):
            value = secrets.token_hex(16)
            call_all("SET", "lock-{client}", value, "NX", "PX", "30000")
            call_all("EVAL", RELEASE, "1", "lock-{client}", value, reply=b":1")


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
