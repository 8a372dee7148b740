"""Tables: rows of JSON whose writes have a condition."""

from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass
from typing import Any

from tenure import _arguments, _problems
from tenure._arguments import Name
from tenure._client import Client, new_request_id
from tenure._http import Response
from tenure._session import Session
from tenure._signals import raise_if_from_handler
from tenure.errors import ConflictError, OutcomeUnknownError, RequestError

PAGE_ROWS = 1000
# How often a change is calculated anew because others have written the row.
UPDATES_MAX = 100


@dataclass(frozen=True)
class Row:
    """One row."""

    key: str
    value: Any
    revision: int
    topic: str | None = None


class Table:
    """A table; see `Tenure.table`. It exists from its first row on."""

    def __init__(self, client: Client, name: Name) -> None:
        self._client, self.name = client, _arguments.name(name, "the name of a table")

    def _path(self, rest: str) -> str:
        return f"/v1/tables/{self._client.quote(self._client.prefix + self.name)}/{rest}"

    def _row(self, key: Name) -> str:
        return self._path(f"rows/{self._client.quote(_key(key))}")

    async def get(self, key: Name) -> Row | None:
        """The row, or `None`."""
        try:
            answer = await self._client.call("GET", self._row(key))
        except RequestError as error:
            if error.code == "not_found":
                return None
            raise
        topic = answer.header("tenure-topic")
        if topic is not None:
            topic = topic.encode("latin-1").decode()
        return Row(_key(key), answer.json(), int((answer.header("etag") or "").strip('"')), topic)

    async def rows(self, prefix: Name = "", topic: str | None = None) -> AsyncIterator[Row]:
        """All rows in order of their keys; only those whose keys begin with `prefix`, and those of a topic."""
        after, begin, topic = None, _arguments.prefix("" if prefix is None else prefix, "prefix"), _topic(topic)
        while True:
            query = self._client.query(prefix=begin or None, topic=topic, after=after, limit=PAGE_ROWS)
            page = (await self._client.call("GET", self._path(f"rows{query}"))).json()
            for row in page["rows"]:
                yield Row(row["key"], row["value"], row["revision"], row.get("topic"))
            after = page.get("next")
            if after is None:
                return

    async def create(self, key: Name, value: Any, topic: str | None = None, ephemeral: bool = False) -> int:
        """Writes a new row and returns its revision. Raises `ConflictError` if it exists.

        `ephemeral`: it is deleted when this program ends. `topic`: readers can select rows by it.
        """
        return await self._put(key, value, {"If-None-Match": "*"}, topic, ephemeral)

    async def set(self, key: Name, value: Any, revision: int | None = None, topic: str | None = None) -> int:
        """Replaces a row and returns its new revision. Raises `ConflictError` if it does not exist, or has another
        revision than `revision`."""
        return await self._put(key, value, {"If-Match": _tag(revision)}, topic, False)

    async def put(self, key: Name, value: Any, topic: str | None = None) -> int:
        """Writes a row, whether it exists or not. What others have written meanwhile is lost: prefer `update`."""
        for _ in range(UPDATES_MAX):
            for write in (self.set, self.create):
                try:
                    return await write(key, value, topic=topic)
                except ConflictError as error:
                    conflict = error
        raise conflict

    async def update(self, key: Name, change: Callable[[Any], Any]) -> Row:
        """Replaces the value of a row by `change(value)`, again if another program was faster. A row that does not
        exist has the value `None`, and is created."""
        for _ in range(UPDATES_MAX):
            row = await self.get(key)
            value = change(row.value if row else None)
            try:
                if row:
                    revision = await self.set(key, value, revision=row.revision)
                else:
                    revision = await self.create(key, value)
                return Row(_key(key), value, revision, row.topic if row else None)
            except ConflictError as error:
                conflict = error
        raise conflict

    async def delete(self, key: Name, revision: int | None = None) -> None:
        """Deletes a row. Raises `ConflictError` if it does not exist, or has another revision than `revision`."""
        path, headers, is_uncertain = self._row(key), {"If-Match": _tag(revision)}, False
        while True:
            try:
                await self._client.call("DELETE", path, headers=headers, is_repeatable=False)
                return
            except OutcomeUnknownError as error:
                raise_if_from_handler(error)
                if is_uncertain:
                    raise
                is_uncertain = True
            except ConflictError as error:
                if is_uncertain and error.code == "absent":
                    # The attempt without an answer has deleted it.
                    return
                raise self._conflict(key, error) from None

    def _conflict(self, key: Name, error: ConflictError) -> ConflictError:
        return _problems.conflict("row", f"{_key(key)} of the table {self.name}", error)

    async def next_id(self) -> int:
        """A number that no caller gets twice. There may be gaps."""
        body = {"request_id": new_request_id()}
        return int((await self._client.call("POST", self._path("ids"), body)).json()["id"])

    async def _put(
        self, key: Name, value: Any, condition: Mapping[str, str], topic: str | None, ephemeral: bool
    ) -> int:
        path = self._row(key) + self._client.query(topic=_topic(topic), bound="true" if ephemeral else None)

        async def write(session: Session | None) -> Response:
            headers = {**condition, "Idempotency-Key": new_request_id()}
            if session:
                headers["Tenure-Session"] = session.secret
            return await self._client.call("PUT", path, value, headers)

        try:
            answer = await (self._client.in_session(write) if ephemeral else write(None))
        except ConflictError as error:
            raise self._conflict(key, error) from None
        return int(answer.json()["revision"])


def _tag(revision: int | None) -> str:
    try:
        # A string could contain anything, also a line end.
        return "*" if revision is None else f'"{int(revision)}"'
    except (TypeError, ValueError):
        raise _arguments.invalid(f"revision must be a whole number, not {revision!r}") from None


def _key(key: Name) -> str:
    return _arguments.name(key, "key")


def _topic(topic: str | None) -> str | None:
    return None if topic is None else _arguments.prefix(topic, "topic")
