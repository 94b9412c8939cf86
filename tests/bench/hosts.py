"""Hosts in network namespaces of their own, whose bandwidth the kernel caps and whose bytes it counts.

Each host is on two networks with this process. The control network carries the benchmark's own requests, and is
neither capped nor counted.
"""

import itertools
import os
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from waiting import until

NETWORKS = {"data": "192.0.2", "control": "198.51.100"}
OWN_ADDRESS = f"{NETWORKS['data']}.1"
HOST_NUMBERS = itertools.count(2)


def run(command: str) -> None:
    subprocess.run(command.split(), check=True)


def spawn(stack: ExitStack, command: list[str], **options: Any) -> subprocess.Popen[str]:
    """The process is killed when `stack` closes, or when this process dies."""
    process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], text=True, **options)
    stack.enter_context(process)
    stack.callback(process.kill)
    return process


def create_networks() -> None:
    if subprocess.check_output(["ip", "link", "show", "up"]):
        raise SystemExit("this network namespace is in use\nfix: start the benchmark with tests/bench/run-workers")
    run("ip link set lo up")
    for number, (network, prefix) in enumerate(NETWORKS.items()):
        # Without an address of its own, a bridge changes its address when hosts join.
        run(f"ip link add name {network} address 02:00:00:00:00:0{number} up type bridge")
        run(f"ip address add {prefix}.1/24 dev {network}")


class Host:
    """Exists until `stack` closes. The cap applies to each direction, and 0 means no cap."""

    def __init__(self, stack: ExitStack, cap_mb_per_s: float) -> None:
        number = next(HOST_NUMBERS)
        self.address = f"{NETWORKS['data']}.{number}"
        self.control_address = f"{NETWORKS['control']}.{number}"
        self.pid = spawn(stack, ["unshare", "--net", "sleep", "infinity"]).pid
        namespace = f"/proc/{self.pid}/ns/net"
        until("the namespace exists", lambda: os.readlink(namespace) != os.readlink("/proc/self/ns/net"), 10)
        self.enter = f"nsenter --net={namespace}"
        for network, prefix in NETWORKS.items():
            run(
                f"ip link add name {network}{number} up master {network} type veth peer name {network} netns {self.pid}"
            )
            run(f"{self.enter} ip address add {prefix}.{number}/24 dev {network}")
            run(f"{self.enter} ip link set dev {network} up")
        if cap_mb_per_s:
            cap = f"root tbf rate {8 * cap_mb_per_s}mbit burst 128k latency 20ms"
            run(f"tc qdisc add dev data{number} {cap}")
            run(f"{self.enter} tc qdisc add dev data {cap}")

    def transferred_bytes(self) -> int:
        """Received and sent on the data network, with the packets' headers."""
        counters = Path(f"/proc/{self.pid}/net/dev").read_text().partition(" data:")[2].split()
        return int(counters[0]) + int(counters[8])
