"""Reads the TOML of `client.toml` on Python 3.10, which has no `tomllib`. No setting is an array or a date."""

import re
from typing import Any

_CONTROL = r"\x00-\x08\x0b-\x1f\x7f"
_BLANKS = re.compile(r"[ \t]*")
_LINE_END = re.compile(rf"[ \t]*(?:#[^\n{_CONTROL}]*)?(?:\n|\Z)")
_BARE_KEY = re.compile(r"[A-Za-z0-9_-]+")
_BASIC = re.compile(rf'"((?:[^"\\\n{_CONTROL}]|\\.)*)"')
_LITERAL = re.compile(rf"'([^'\n{_CONTROL}]*)'")
# One or two quotes directly before the closing ones belong to the string.
_LONG_BASIC = re.compile(rf'"""\n?((?:[^"\\{_CONTROL}]|\\[\s\S]|"(?!""))*"{{0,2}})"""')
_LONG_LITERAL = re.compile(rf"'''\n?((?:[^'{_CONTROL}]|'(?!''))*'{{0,2}})'''")
_ESCAPE = re.compile(r"\\(?:u([0-9a-fA-F]{4})|U([0-9a-fA-F]{8})|([ \t]*\n[ \t\n]*)|(.))")
_ESCAPED = {"b": "\b", "t": "\t", "n": "\n", "f": "\f", "r": "\r", '"': '"', "\\": "\\"}
_DIGITS = r"[0-9](?:_?[0-9])*"
_WHOLE = r"[+-]?(?:0|[1-9](?:_?[0-9])*)"
_FLOAT = re.compile(rf"{_WHOLE}(?:(?:\.{_DIGITS})?[eE][+-]?{_DIGITS}|\.{_DIGITS})|[+-]?(?:inf|nan)")
_INTEGER = re.compile(rf"0x[0-9a-fA-F](?:_?[0-9a-fA-F])*|0o[0-7](?:_?[0-7])*|0b[01](?:_?[01])*|{_WHOLE}")
_BOOLEAN = re.compile("true|false")


def parse(text: str) -> dict[str, Any]:
    """As `tomllib.loads`. Raises `ValueError` with the line and the column."""
    return _Parser(text.replace("\r\n", "\n")).document()


class _Parser:
    def __init__(self, text: str) -> None:
        self._text, self._position = text, 0
        # What has defined each table, by its `id`: a header, a dotted key or braces. A header also creates the tables
        # above its own, without defining them.
        self._origins: dict[int, str] = {}

    def document(self) -> dict[str, Any]:
        root: dict[str, Any] = {}
        table = root
        while self._position < len(self._text):
            if self._match(_LINE_END):
                continue
            if self._skip("["):
                table = self._header(root)
            else:
                self._pair(table)
            if not self._match(_LINE_END):
                raise self._error()
        return root

    def _header(self, table: dict[str, Any]) -> dict[str, Any]:
        for name in self._key():
            table = self._enter(table, name, (None, "header", "key"))
        if id(table) in self._origins or not self._skip("]"):
            raise self._error()
        self._origins[id(table)] = "header"
        return table

    def _pair(self, table: dict[str, Any]) -> None:
        *parents, last = self._key()
        for name in parents:
            table = self._enter(table, name, (None, "key"))
            self._origins[id(table)] = "key"
        if last in table or not self._skip("="):
            raise self._error()
        table[last] = self._value()

    def _enter(self, table: dict[str, Any], name: str, origins: tuple[str | None, ...]) -> dict[str, Any]:
        inner = table.setdefault(name, {})
        if not isinstance(inner, dict) or self._origins.get(id(inner)) not in origins:
            raise self._error()
        return inner

    def _key(self) -> list[str]:
        names: list[str] = []
        while not names or self._skip("."):
            self._match(_BLANKS)
            bare = self._match(_BARE_KEY)
            names.append(bare[0] if bare else self._string(_BASIC, _LITERAL))
        return names

    def _value(self) -> object:
        # This also passes the blanks before any other value.
        if self._skip("{"):
            return self._inline_table()
        if found := self._match(_BOOLEAN):
            return found[0] == "true"
        if found := self._match(_FLOAT):
            return float(found[0])
        if found := self._match(_INTEGER):
            return int(found[0], 0)
        if self._text.startswith(('"""', "'''"), self._position):
            return self._string(_LONG_BASIC, _LONG_LITERAL)
        return self._string(_BASIC, _LITERAL)

    def _inline_table(self) -> dict[str, Any]:
        table: dict[str, Any] = {}
        while not self._skip("}"):
            if table and not self._skip(","):
                raise self._error()
            self._pair(table)
        self._origins[id(table)] = "braces"
        return table

    def _string(self, basic: re.Pattern[str], literal: re.Pattern[str]) -> str:
        if found := self._match(basic):
            return _ESCAPE.sub(self._unescape, found[1])
        if found := self._match(literal):
            return found[1]
        raise self._error()

    def _unescape(self, escape: re.Match[str]) -> str:
        if digits := escape[1] or escape[2]:
            code = int(digits, 16)
            if code < 0xD800 or 0xDFFF < code <= 0x10FFFF:
                return chr(code)
        elif escape[3]:
            return ""
        elif escape[4] in _ESCAPED:
            return _ESCAPED[escape[4]]
        raise self._error()

    def _skip(self, sign: str) -> bool:
        """Passes blanks, and then the sign if it is there."""
        self._match(_BLANKS)
        is_there = self._text.startswith(sign, self._position)
        self._position += is_there
        return is_there

    def _match(self, pattern: re.Pattern[str]) -> re.Match[str] | None:
        if found := pattern.match(self._text, self._position):
            self._position = found.end()
        return found

    def _error(self) -> ValueError:
        lines = self._text[: self._position].split("\n")
        return ValueError(f"invalid or unsupported TOML (at line {len(lines)}, column {len(lines[-1]) + 1})")
