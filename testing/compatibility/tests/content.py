"""Stores something of each kind at a server of any release, and checks at another server that all of it is there."""

import json
import socket
from dataclasses import dataclass
from typing import Any

from harness.processes import HOST
from harness.servers import KEY
from output import leaves
from shell import Shell

HOUR = 3600
LOCKS = ("held", "pool", "queued", "past", "job", "redis")
# Fields that count time, or that another request can change.
UNSTORED_FIELDS = {
    *("cursor", "expected_in", "expires_in", "opens_in", "due_in", "valid_for", "wait_left", "within", "retry_after"),
    *("held_for", "waited", "ended_ago", "idle_for", "last_seen", "since_request", "longest_wait", "oldest_wait"),
}


@dataclass
class Content:
    """All of its names begin with `name`. Its fields are plain JSON, and the frozen data has them in a file."""

    name: str
    views: dict[str, Any]
    """By their paths, the responses of the server that has stored it."""
    secrets: dict[str, str]
    counters: list[int]
    """The highest token and ID so far."""

    @classmethod
    def store(cls, shell: Shell, name: str, redis_port: int | None = None) -> "Content":
        key = shell.output(f"""set -e
            tenure lock {name}/past --note 'größe 1' -- true
            tenure acquire {name}/past --ttl 1h > /dev/null
            tenure break {name}/past --any --reason stuck > /dev/null
            tenure acquire {name}/pool --ttl 1h --permits 3 --weight 2 > /dev/null
            tenure once {name}/job --every 1h -- sh -c 'exit 3' || test $? = 3
            tenure table put {name} row '[1,"two"]' --create --topic news > /dev/null
            tenure lock {name}/work -- sh -c \\
                'tenure resource commit {name} n1 --token $(tenure resource begin {name} n1 --create 7)' > /dev/null
            tenure keys add {name} --role read
        """)
        lease = shell.call(f"locks/{name}/held/acquire", ttl=HOUR, owner="ann", note="release")["lease"]
        shell.output(f"tenure recall {name}/held --within 1h --reason restart")
        session = shell.call("sessions", ttl=HOUR)
        for owner in ("holder", "waiter"):
            request = {"session": session["session"], "owner": owner, "request_id": f"request-of-{owner}"}
            shell.call(f"locks/{name}/queued/acquire", **request, wait=HOUR, hold=0)
        if redis_port:
            set_redis_key(redis_port, f"{name}/redis")
        paths = [*(f"locks/{name}/{lock}" for lock in LOCKS), f"tables/{name}/rows", f"resources/{name}/n1"]
        views = {path: shell.call(path) for path in paths}
        assert len(views[f"locks/{name}/queued"]["queue"]) == 1
        assert not any("code" in view for view in views.values()), views
        if "code" not in (job := shell.call(f"jobs/{name}/job")):
            views[f"jobs/{name}/job"] = {field: job[field] for field in ("name", "every", "runs")}
        secrets = {"key": key, "lease": lease, "session_id": session["id"], "session": session["session"]}
        return cls(name, views, secrets, count(shell, name))

    def check(self, shell: Shell) -> None:
        """All is there, its secrets work, and no token or ID is issued again."""
        name, secrets = self.name, self.secrets
        for path, view in self.views.items():
            expected, found = stored_fields(view), stored_fields(shell.call(path))
            assert {field: found.get(field) for field in expected} == expected, path
        assert "valid_for" in shell.call("renew", lease=secrets["lease"])
        assert "valid_for" in shell.call(f"sessions/{secrets['session_id']}/keepalive", session=secrets["session"])
        shell.output(f"TENURE_API_KEY={secrets['key']} tenure ls")
        assert shell.run(f"TENURE_API_KEY={secrets['key']} tenure acquire {name}/denied").returncode == 77
        before, self.counters = self.counters, count(shell, name)
        assert all(now > then for now, then in zip(self.counters, before, strict=True))

    def check_queue(self, shell: Shell) -> None:
        """Changes the content: the holder releases its lock, and the waiter gets it."""
        path, session = f"locks/{self.name}/queued", self.secrets["session"]
        assert shell.call(f"{path}/release", session=session, request_id="request-of-holder")["released"]
        request = {"session": session, "owner": "waiter", "request_id": "request-of-waiter"}
        grant = shell.call(f"{path}/acquire", **request, wait=HOUR, hold=0)
        assert grant["token"] > self.views[path]["holders"][0]["token"]


def count(shell: Shell, name: str) -> list[int]:
    lines = [f"tenure lock {name}/free -- printenv TENURE_TOKEN", f"tenure table id {name}"]
    return [int(shell.output(line)) for line in lines]


def set_redis_key(port: int, name: str) -> None:
    with socket.create_connection((HOST, port)) as connection, connection.makefile("rwb", buffering=0) as stream:
        for command in (["AUTH", KEY], ["SET", name, "5%", "NX", "EX", str(HOUR)]):
            words = "".join(f"${len(word)}\r\n{word}\r\n" for word in command)
            stream.write(f"*{len(command)}\r\n{words}".encode())
            assert stream.readline() == b"+OK\r\n"


def stored_fields(view: Any) -> dict[str, str]:
    fields = leaves(view).items()
    return {path: json.dumps(value) for path, value in fields if path.rpartition("/")[2] not in UNSTORED_FIELDS}
