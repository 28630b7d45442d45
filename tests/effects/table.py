"""The table by interface, and the names that have no row in it."""

from tests.effects import client_methods, commands, routes, rpcs

_MODULES = {"command": commands, "http": routes, "etcd": rpcs, "python": client_methods}

TABLE = {interface: module.ROWS for interface, module in _MODULES.items()}
NO_ROW = {interface: module.NO_ROW for interface, module in _MODULES.items()}
