"""The switches that break rules."""

BUGS: set[str] = set()


def has_bug(name: str) -> bool:
    """Whether the client is broken in this way on purpose."""
    return name in BUGS
