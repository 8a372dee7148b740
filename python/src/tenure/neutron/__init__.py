"""A mechanism driver for Neutron's ML2, which keeps the networks and ports of a controller equal to Neutron's.

Neutron finds it by the name `tenure`. You supply a `Controller`.
"""

from collections.abc import Iterable
from typing import Any, Literal, Protocol, runtime_checkable

__all__ = ["Controller", "Kind"]

Kind = Literal["network", "port"]


@runtime_checkable
class Controller(Protocol):
    """The calls to a controller, as a module or an object. Several threads use it.

    Each call needs a timeout, and raises an exception if it fails. The controller should reject a `token` below the
    highest that it has seen for the object.
    """

    def put(self, kind: Kind, value: dict[str, Any], /, *, token: int) -> object:
        """Creates or replaces an object. `value` has the fields of Neutron's API."""

    def delete(self, kind: Kind, id: str, /, *, token: int) -> object:
        """Deletes an object, and succeeds if it is missing."""

    def revisions(self, kind: Kind, /) -> Iterable[tuple[str, int]]:
        """The `id` and `revision_number` of each object, in any order. The repair deletes those that Neutron lacks."""
