"""The load for profile-guided optimisation: locks over HTTP and the Redis port, with each kind of storage."""

import os
import secrets
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, chdir
from pathlib import Path
from tempfile import TemporaryDirectory

HOST = "127.0.0.1"
KEY = secrets.token_hex(24)
RELEASE = "if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call('del',KEYS[1]) else return 0 end"
# Seconds.
TIMEOUT = 120
# The number of clients, and the cycles of each.
REDIS_LOADS = [(1, 500), (64, 100)]


def main(program: Path) -> None:
    """Loads one node, three nodes, and a server over a database."""
    for name in [name for name in os.environ if name.startswith("TENURE_")]:
        del os.environ[name]
    os.environ["TENURE_API_KEY_FILE"] = "key"
    with TemporaryDirectory() as directory, chdir(directory), ExitStack() as ports:
        Path("key").write_text(KEY)
        Path("secret").write_text(secrets.token_hex(32))
        nodes = {node: f"{HOST}:{_reserve_port(ports)}" for node in (1, 2, 3)}
        peers = ",".join(f"{node}={address}" for node, address in nodes.items())
        cluster = f"--peers={peers} --peer-secret-file=secret"
        _train(program, ["--data=single"])
        _train(program, [f"--data={node} --node-id={node} --peer-listen={at} {cluster}" for node, at in nodes.items()])
        _train(program, ["--store=sqlite:locks.db"])


def _train(program: Path, servers: list[str]) -> None:
    """Starts a server with each line of flags, and loads the last."""
    with ExitStack() as stack:
        for flags in servers:
            http, redis = f"{HOST}:{_reserve_port(stack)}", _reserve_port(stack)
            serve = f"serve --listen={http} --redis-listen={HOST}:{redis} --drain=0s {flags}"
            server = subprocess.Popen([program, *serve.split()], stdout=subprocess.DEVNULL)
            # A killed process would write no profile.
            stack.callback(server.wait, TIMEOUT)
            stack.callback(server.terminate)
        _wait_until_ready(program, f"--url=http://{http}")
        bench = f"bench --url=http://{http} --clients=1,64 --for=1s --rounds=1 --held=0 --waiters=0"
        subprocess.run([program, *bench.split()], check=True, timeout=TIMEOUT)
        for clients, cycles in REDIS_LOADS:
            _load_redis_port(redis, clients, cycles)


def _reserve_port(stack: ExitStack) -> int:
    reservation = stack.enter_context(socket.socket())
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind((HOST, 0))
    return int(reservation.getsockname()[1])


def _wait_until_ready(program: Path, url_flag: str) -> None:
    deadline = time.monotonic() + TIMEOUT
    while subprocess.run([program, "health", "--ready", url_flag], check=False, capture_output=True).returncode:
        if time.monotonic() > deadline:
            sys.exit(f"the server is not ready after {TIMEOUT} s")
        time.sleep(0.2)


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
