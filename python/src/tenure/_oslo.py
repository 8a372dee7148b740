"""The section `[tenure]` in the configuration of an OpenStack service."""

import importlib
from collections.abc import Iterable
from typing import Any

from tenure import Tenure

GROUP = "tenure"

cfg: Any = importlib.import_module("oslo_config.cfg")

OPTIONS = [
    # The URL of a database can contain a password.
    cfg.StrOpt("url", secret=True, help="Tenure's servers, with commas. By default, as for the command `tenure`."),
    cfg.StrOpt("api_key", secret=True, help="The API key. By default, as for the command `tenure`."),
    cfg.IntOpt("session_ttl", default=30, min=1, help="Seconds for which a killed process keeps its locks."),
]


def register(further: Iterable[Any] = ()) -> Any:
    """Adds the common options and further ones, and returns the section. It can be called again."""
    cfg.CONF.register_opts([*OPTIONS, *further], group=GROUP)
    return cfg.CONF[GROUP]


def connect() -> Tenure:
    """A new client. Call it after the service has read its files."""
    settings = register()
    return Tenure(settings.url or None, api_key=settings.api_key or None, session_ttl=settings.session_ttl)
