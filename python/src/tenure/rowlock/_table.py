"""A table with lockable rows, and the statements on it.

They are those of the crate `tenure-rowlock`, so that programs in Rust and in Python exclude each other.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import Any
from uuid import UUID

from tenure._arguments import invalid
from tenure.errors import RequestError
from tenure.rowlock._sql import Database, Dialect, Part, Value, quoted, quoted_path

ENGINE_ID = "engine_id"
ATOMIC_KEY = "atomic_key"
# Rows in one page of a read.
PAGE_ROWS = 1000

# For each database: name and type of each column of a table, and a name that is the same for all spellings of its own.
_COLUMNS = {
    Dialect.POSTGRES: "SELECT a.attname, format_type(a.atttypid, -1), a.attrelid::text FROM pg_attribute a"
    " WHERE a.attrelid = to_regclass(?) AND a.attnum > 0 AND NOT a.attisdropped",
    Dialect.MYSQL: "SELECT column_name, column_type, CONCAT(table_schema, '.', table_name)"
    " FROM information_schema.columns WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ?",
    Dialect.SQLITE: "SELECT name, type, ? FROM pragma_table_info(?)",
}
# Columns that are unique by themselves.
_UNIQUE = {
    Dialect.POSTGRES: "SELECT a.attname FROM pg_index i JOIN pg_attribute a ON a.attrelid = i.indrelid"
    " AND a.attnum = i.indkey[0] WHERE i.indrelid = to_regclass(?) AND i.indisunique AND i.indisvalid"
    " AND i.indpred IS NULL AND i.indnkeyatts = 1",
    Dialect.MYSQL: "SELECT MIN(column_name) FROM information_schema.statistics"
    " WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? AND non_unique = 0"
    " GROUP BY index_name HAVING COUNT(*) = 1 AND MAX(sub_part) IS NULL",
    Dialect.SQLITE: "SELECT name FROM pragma_table_info(?) AS c"
    " WHERE pk = 1 AND 1 = (SELECT count(*) FROM pragma_table_info(?) WHERE pk > 0)"
    " UNION ALL SELECT (SELECT name FROM pragma_index_info(i.name)) FROM pragma_index_list(?) i"
    ' WHERE i."unique" = 1 AND i.partial = 0 AND 1 = (SELECT count(*) FROM pragma_index_info(i.name))',
}


class IdKind(Enum):
    """The type of a column with ids."""

    NUMBER = "number"
    TEXT = "text"
    UUID = "uuid"


@dataclass(frozen=True)
class RowUpdate:
    """An update of a row. It matches only if the row still has the holder `old` and the key `key`."""

    id: int | str
    old: str | None
    new: str | None
    key: int
    values: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class RowState:
    """The state of a row's lock."""

    id: int | str
    holder: str | None
    key: int


class RowTable:
    """A table with both lock columns and a column with ids."""

    def __init__(self, dialect: Dialect, name: str, id: str, columns: Mapping[str, str], whole_name: str = "") -> None:
        self._dialect, self.name, self.id = dialect, name, id
        self.whole_name = whole_name
        """The same for all spellings of the name."""
        self._columns = columns
        for lock_column in (ENGINE_ID, ATOMIC_KEY):
            if lock_column not in columns:
                raise unfit(f"the table {name} has no column {lock_column}: run `tenure rowlock migrate`")
        if id not in columns:
            raise unfit(f"the table {name} has no column {id}: pass the name of its ID column as `id` to table()")
        self._id_kind = _id_kind(columns[id])
        if self._id_kind is None:
            raise unfit(f"the ID column {name}.{id} is {columns[id]}: it must be a whole number or a text")

    @classmethod
    def find(cls, database: Database, name: str, id: str) -> "RowTable":
        """Reads the table's columns. Raises `RequestError` if rows cannot be locked by this one."""
        found = columns_of(database, name)
        table = cls(database.dialect, name, id, {column: kind.lower() for column, kind, _ in found}, found[0][2])
        if (id,) not in database.read(*_query(_UNIQUE, database.dialect, name)):
            raise unfit(f"{name}.{id} is not unique by itself: `id` must name a column with its own unique index")
        return table

    def id_value(self, id: object) -> int | str:
        """An id in the type of its column, so that each row has one name. Besides, MariaDB and MySQL compare a text
        with a number by the digits at its beginning, which would match other rows."""
        text = str(id)
        try:
            if self._id_kind is IdKind.NUMBER:
                return int(text)
            return str(UUID(text)) if self._id_kind is IdKind.UUID else text
        except ValueError:
            raise invalid(f"id must fit {self.name}.{self.id}, which is {self._columns[self.id]}, not {id!r}") from None

    def check(self, values: Mapping[str, Any]) -> None:
        """Rejects columns that are missing or that callers must not write."""
        for column in values:
            if column in (ENGINE_ID, ATOMIC_KEY, self.id):
                raise invalid(f"values has {column}, which identifies or locks the row and cannot be written")
            if column not in self._columns:
                raise invalid(f"values has an unknown key: {self.name} has no column {column}")

    def update(self, update: RowUpdate) -> list[Part]:
        """Locks, writes or unlocks a row. Matches one row, or none if another program was faster."""
        parts: list[Part] = ["UPDATE ", quoted_path(self._dialect, self.name), " SET engine_id = "]
        parts += ["NULL"] if update.new is None else [Value(update.new, "varchar")]
        parts += [", atomic_key = ", Value(update.key + 1, "bigint")]
        for column, value in update.values.items():
            parts += [", ", self._column(column), " = ", Value(value, self._columns[column])]
        parts += [" WHERE ", *self._with_id(update.id), " AND engine_id "]
        parts += ["IS NULL"] if update.old is None else ["= ", Value(update.old, "varchar")]
        return [*parts, " AND COALESCE(atomic_key, 0) = ", Value(update.key, "bigint")]

    def select_row(self, id: int | str) -> list[Part]:
        """Reads the state of a row."""
        return [*self._select(), " WHERE ", *self._with_id(id)]

    def select_held(self, after: int | str | None) -> list[Part]:
        """Reads a page of the rows that are locked, in the order of their ids."""
        parts: list[Part] = [*self._select(), " WHERE engine_id IS NOT NULL"]
        if after is not None:
            parts += [" AND ", self._column(self.id), " > ", Value(after, self._columns[self.id])]
        return [*parts, " ORDER BY ", self._column(self.id), f" LIMIT {PAGE_ROWS}"]

    def state(self, row: tuple[Any, ...]) -> RowState:
        """What one of these has read."""
        return RowState(self.id_value(row[0]), row[1], int(row[2]))

    def _select(self) -> list[Part]:
        columns = f"SELECT {self._column(self.id)}, engine_id, COALESCE(atomic_key, 0) AS atomic_key"
        return [columns, " FROM ", quoted_path(self._dialect, self.name)]

    def _with_id(self, id: int | str) -> list[Part]:
        """Compares the id byte by byte. If `ABC` matched the row `abc`, one row would have two names."""
        column = self._column(self.id)
        parts: list[Part] = [column, " = ", Value(id, self._columns[self.id])]
        if self._id_kind is not IdKind.TEXT:
            return parts
        if self._dialect is Dialect.MYSQL:
            text = f" AND CAST(CONVERT({column} USING utf8mb4) AS BINARY) = CAST("
            return [*parts, text, Value(id, "text"), " AS BINARY)"]
        if self._dialect is Dialect.SQLITE:
            return [*parts, f" AND {column} = ", Value(id, "text"), " COLLATE BINARY"]
        return [*parts, f' AND CAST({column} AS text) COLLATE "C" = ', Value(id, "text")]

    def _column(self, name: str) -> str:
        return quoted(self._dialect, name)


def columns_of(database: Database, table: str) -> list[tuple[Any, ...]]:
    """Name and type of each column, and the whole name of the table."""
    found = database.read(*_query(_COLUMNS, database.dialect, table))
    if not found:
        raise unfit(f"there is no table {table}: check the name and the database, or run `tenure rowlock migrate`")
    return found


def unfit(why: str) -> RequestError:
    """The error for a table that is not prepared."""
    return RequestError(why, code="unfit")


def _id_kind(kind: str) -> IdKind | None:
    """From the type of the column."""
    if any(word in kind for word in ("int", "serial")) and "interval" not in kind and "point" not in kind:
        return IdKind.NUMBER
    if kind == "uuid":
        return IdKind.UUID
    return IdKind.TEXT if any(word in kind for word in ("char", "text", "clob")) else None


def _query(queries: Mapping[Dialect, str], dialect: Dialect, table: str) -> list[Part]:
    """A query on the catalogue. Each `?` is the name of the table."""
    text, *rest = queries[dialect].split("?")
    names: list[str | None] = [table] * len(rest)
    if dialect is Dialect.POSTGRES:
        names = [quoted_path(dialect, table)]
    elif dialect is Dialect.MYSQL:
        schema, _, name = table.rpartition(".")
        names = [schema or None, name]
    parts: list[Part] = [text]
    for value, following in zip(names, rest, strict=True):
        parts += [Value(value, "text"), following]
    return parts
