"""Keeps the threads of this package from blocking the workers of uWSGI.

By default the master forks without the GIL. If a thread has the GIL at that moment, the worker waits for it for ever.
"""

import functools
import logging
import sys

log = logging.getLogger("tenure")

_OPTION = "py-call-uwsgi-fork-hooks"


@functools.cache
def prepare_for_threads() -> None:
    """In the master of uWSGI, turns on the option with which it forks as `os.fork` does."""
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None or not hasattr(uwsgi, "opt") or uwsgi.worker_id() != 0:
        return
    if not uwsgi.has_threads:
        log.warning("start uWSGI with --enable-threads: otherwise workers can hang, and locks can expire")
    # With both options, no worker starts.
    elif _OPTION not in uwsgi.opt and ("py-call-fork-hooks" in uwsgi.opt or not _set_option()):
        log.warning("start uWSGI with --%s or --lazy-apps: otherwise workers can hang", _OPTION)


def _set_option() -> bool:
    try:
        import ctypes  # noqa: PLC0415

        return bool(ctypes.PyDLL(None).uwsgi_manage_opt(_OPTION.encode(), b"1"))
    except (ImportError, AttributeError):
        return False
