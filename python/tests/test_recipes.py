"""The examples for OpenStack that need nothing of OpenStack run as printed. `testing/openstack` runs the others."""

import re
from typing import Any

import pytest
from conftest import KEY
from test_manual import PAGES

import tenure


@pytest.fixture
def code(url: str, monkeypatch: pytest.MonkeyPatch) -> str:
    """The examples for revision numbers and provisioning blocks."""
    monkeypatch.setenv("TENURE_URL", url)
    monkeypatch.setenv("TENURE_API_KEY", KEY)
    _, _, rest = (PAGES / "program/from-openstack.md").read_text().partition("### Revision numbers")
    return "\n".join(re.findall(r"```python\n(.*?)```", rest, re.DOTALL))


def test_examples_work_on_empty_tables(code: str, locks: tenure.Tenure, capsys: pytest.CaptureFixture[str]) -> None:
    names: dict[str, Any] = {}
    exec(code, names)
    names["locks"].close()
    assert [row.value for row in locks.table("port").rows()] == [{"name": "web"}]
    assert capsys.readouterr().out == "False True\n"


def test_write_with_an_old_revision_fails(
    code: str, locks: tenure.Tenure, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    read = tenure.Table.get

    def read_before_others_write(table: tenure.Table, key: str) -> tenure.Row | None:
        row = read(table, key)
        table.put(key, {"name": "dns"})
        return row

    monkeypatch.setattr(tenure.Table, "get", read_before_others_write)
    names: dict[str, Any] = {}
    exec(code, names)
    names["locks"].close()
    [written] = locks.table("port").rows()
    assert written.value == {"name": "dns"}
    assert capsys.readouterr().out.startswith(f"now it has revision {written.revision}\n")
