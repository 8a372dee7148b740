"""A plugin for pytest, with which the values of a parameter take turns from test to test, and from run to run."""

from collections import defaultdict

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--turn", type=int, metavar="N", help="run costly tests with one client or set-up, chosen by N")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "turns(parameter): with --turn, it runs with one value of this parameter")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if (turn := config.getoption("turn")) is None:
        return
    # The cases of a group differ only in the marked parameter.
    groups: dict[object, list[pytest.Item]] = defaultdict(list)
    for item in items:
        if isinstance(item, pytest.Function) and (marker := item.get_closest_marker("turns")):
            others = dict(item.callspec.params)
            del others[marker.args[0]]
            groups[item.function, repr(others)].append(item)
    for index, group in enumerate(groups.values()):
        del group[(index + turn) % len(group)]
        config.hook.pytest_deselected(items=group)
        items[:] = [item for item in items if item not in group]
