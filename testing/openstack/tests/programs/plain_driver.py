"""A mechanism driver as most are written: it sends each change to the controller after the transaction."""

from typing import Any

import controller
from neutron_lib.plugins.ml2.api import MechanismDriver


class Driver(MechanismDriver):  # type: ignore[misc]
    def initialize(self) -> None:
        pass

    def create_network_postcommit(self, context: Any) -> None:
        controller.put("network", context.current, None)

    def delete_network_postcommit(self, context: Any) -> None:
        controller.delete("network", context.current["id"], None)

    def create_port_postcommit(self, context: Any) -> None:
        controller.put("port", context.current, None)

    def delete_port_postcommit(self, context: Any) -> None:
        controller.delete("port", context.current["id"], None)

    update_port_postcommit = create_port_postcommit
