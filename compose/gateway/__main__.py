"""`python -m compose.gateway`: configures the container's network, then forwards packets until it is stopped.

The exit code is 0 after SIGTERM or SIGINT, 1 if the container or its kernel lacks a feature, and 2 if an
environment variable is invalid.
"""

from __future__ import annotations

import os
import signal
import sys
import time

from compose.gateway import links, log, netem, setup
from compose.gateway.commands import SetupError
from compose.gateway.config import CLOUD_PAIRS, CLOUDS, EDGE, Config, SettingError, from_env
from compose.gateway.control import ControlServer
from compose.gateway.delayer import Crossing, Delayer
from compose.gateway.handlers import ControlHandler
from compose.gateway.scheduling import raise_priority


def main() -> int:
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: sys.exit(0))
    try:
        run(from_env(os.environ))
    except SettingError as error:
        print(error, file=sys.stderr)
        return 2
    except (SetupError, OSError) as error:
        print(error, file=sys.stderr)
        return 1
    return 0


def run(config: Config) -> None:
    """Set up the network, and forward packets until an exception. Raises SetupError and OSError."""
    # Find the gateway's interface in each network, which is called a leg. A network is identified by the second octet
    # of its address. Each cloud has a network, and connections to published ports arrive through the network EDGE.
    octets = list(CLOUDS.values())
    if config.published:
        octets.append(EDGE)
    legs_by_octet = setup.find_legs(config.subnet, octets)
    legs = {cloud: legs_by_octet[octet] for cloud, octet in CLOUDS.items()}

    # Route the traffic between each pair of clouds into a TUN device, from which this process reads it.
    setup.forbid_forwarding(config.published, legs_by_octet.get(EDGE))
    mtu_bytes = max(leg.mtu_bytes for leg in legs.values())
    tuns = setup.open_devices(CLOUD_PAIRS, mtu_bytes)
    setup.allow_routing([setup.device_name(pair) for pair in tuns])
    setup.route_into_devices(legs, CLOUD_PAIRS, config.subnet)

    # `base_ns` is the latency that this process adds between clouds. With the backend "netem" it is 0, because the
    # kernel adds the latency.
    one_way_ns = links.one_way_ns(config)
    backend = netem.choose(config.backend, {setup.device_name(pair): ns for pair, ns in one_way_ns.items()})
    base_ns = one_way_ns if backend == "tun" else dict.fromkeys(one_way_ns, 0)

    # A site is one container of the cluster. Each ordered pair of sites in different clouds gets a link. A crossing is
    # the TUN device between two clouds, with a default link for the packets of other addresses.
    site_links = links.site_links(config, base_ns)
    crossings = [
        Crossing(tun, mtu_bytes, links.new_link(config, "->".join(pair), base_ns[pair]))
        for pair, tun in tuns.items()
    ]

    status = {
        "backend": backend,
        "scheduling": raise_priority(),
        "latency_ms": {"-".join(pair): ms for pair, ms in config.round_trip_ms.items()},
    }
    answer = ControlHandler(site_links, status, time.monotonic_ns).answer
    with ControlServer(config.socket, answer) as server:
        delayer = Delayer(crossings, links.by_addresses(config, site_links), server)
        # The gateway takes the addresses through which the other containers route only in this last step, so that no
        # packet arrives before the gateway is ready.
        setup.take_addresses(legs, config.subnet)
        log.info(
            "Gateway ready", **status, jitter_ms=config.jitter_ms, seed=config.seed, sites=len(config.sites)
        )
        delayer.run()


if __name__ == "__main__":
    sys.exit(main())
