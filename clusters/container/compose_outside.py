"""Finds the external servers that are named in the settings of a Compose file's services.

Trials repeat writes, so such a server would get each write many times. This module only reads the text of the
settings. It makes no DNS lookups and opens no connections.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from ipaddress import ip_address, ip_network

from crosswind.clusters.container.compose_settings import Settings
from crosswind.clusters.facts import Facts

_HOST = r"(\[[\da-f:.]+\]|\w[\w.-]*)"
# Everything up to the last @ is taken for the credentials, so that no part of a password is shown as a host.
_URL = re.compile(
    r"([a-z][a-z\d+.:-]{0,40})://(?:(?:(?!://)[^\s/?]*:(?!\d+/)(?:(?!://)\S)*|[^\s/?]*)@)?([^\s/?#;'\"]*)"
)
_NOT_DIALLED = re.compile(
    r"file|.*unix.*|.*socket|sqlite.*|jdbc:(sqlite|h2).*|memory|locmem|null|s3|gs|chrome-.*"
)
_IN_TEXT = [
    re.compile(pattern)
    for pattern in (
        rf"(?:^|[\s;?&:])(?:host|hostaddr|server|data source|addr)={_HOST}(?=$|[\s;&,:])",  # connection strings
        rf"@tcp\({_HOST}",  # of Go's driver for MySQL
        r"(?<![\w.-])((?:[\w-]+\.(?:docker|containers|lima|orb)\.internal))",
        r"(?:^|[\s,;=@])((?:[\w-]+\.)+[a-z]{2,}|\d+(?:\.\d+){3}):\d{2,5}(?=$|[\s,;/])",
    )
]
_HOST_OPTION = re.compile(rf"(?:^| )(?:-h|--(?!allowed)(?:\w+[-_.])*host)[ =]{_HOST}(?=$| |:\d)")
_NAMES_HOST = re.compile(r"(HOSTS?|_HOSTNAME|HOSTADDR)(_\d+)?$")
# The values of these count only with a dot or a port, since APP_SERVER=puma is no host.
_MAY_NAME_HOST = re.compile(r"(SERVERS?|ADDR|ADDRESS|ENDPOINTS?|BROKERS?|NODES|URLS?|URI|RELAY|UPSTREAM)$")
# Variables that say how others reach the service, whom it trusts, or what its pages link to.
_NOT_A_TARGET = re.compile(
    r"ALLOWED|TRUSTED|WHITELIST|ALLOWLIST|CORS|CSRF|ORIGIN|(^|_)CSP|NO_PROXY|LISTEN|BIND|VIRTUAL_HOST|LETSENCRYPT"
    r"|REDIRECT|LOGO|_ROOT_HOST|XDEBUG|(^|_)(DOCS|HELP|TERMS|PRIVACY|SUPPORT)_|MAIL_FROM|FROM_ADDRESS|SERVER_NAME"
)
_OWN_ADDRESS = re.compile(
    r"((.*_)?(SITE|PUBLIC|ROOT|FRONTEND|APP)|APP_BASE|BASE|NEXTAUTH|PHX)_?(URL|ROOT|HOST)"
)
_NO_HOST = re.compile(
    r"(.*\.)?localhost|true|false|yes|no|on|off|none|null|auto|\d*|.*\.(sock|js|py|rb|json|ya?ml)"
)


def servers_outside(service: Settings) -> Iterator[tuple[str, str]]:
    """Yield (setting, host) for each host in a service's settings that is not a service of the file."""
    own = _own_names(service.users)
    for setting, host in _hosts(service):
        name = host.strip("[]").rstrip(".")
        if name not in own and not _NO_HOST.fullmatch(name) and not _is_own_address(name, service.users):
            yield setting, name


def _hosts(service: Settings) -> Iterator[tuple[str, str]]:
    said = service.said.get("extra_hosts", ())
    for entry in [f"{name}={to}" for name, to in said.items()] if isinstance(said, dict) else said:
        name, to = re.split("[=:]", entry.lower(), maxsplit=1)
        if not _is_own_address(to.strip("[]'"), service.users):
            yield "extra_hosts", to.strip("[]'") if name in _own_names(service.users) else name
    # An image's variables name many web pages from which it was built.
    of_image = {key: value for key, value in service.of_image.items() if not re.search("https?://", value)}
    services = service.users["services"]
    needed = {name for it in services.values() for name in it.get("depends_on", ())}
    servers = [it for name, it in services.items() if it.get("ports") or it.get("expose") or name in needed]
    for key, value in (of_image | _of_dotenv(service) | service.of_file).items():
        name, text = re.sub(r"[\W_]+", "_", key.upper()), value.lower().strip()
        # A server's BASE_URL is its own address, and its workers often have the same variables.
        is_own = _OWN_ADDRESS.fullmatch(name) and any(
            it.get("environment", {}).get(key) == value for it in servers
        )
        is_page = _NOT_A_TARGET.search(name) or (is_own and ".internal" not in text)
        if is_page and not re.match(r"(jdbc|postg|mysql|maria|redis|mongo|amqp|smtp)[\w+:]*://", text):
            continue
        yield from ((key, host) for host in _in_text(text))
        for part in re.split(r"[,;\s]+", text):
            found = re.fullmatch(rf"{_HOST}(:\d+)?", part)
            if found and (
                _NAMES_HOST.search(name) or (_MAY_NAME_HOST.search(name) and re.search("[.:]", part))
            ):
                yield key, found[1]
    for words in service.commands:
        line = " ".join(words)
        yield from (("command", host) for host in (*_in_text(line.lower()), *_HOST_OPTION.findall(line)))


def _in_text(text: str) -> Iterator[str]:
    for scheme, hosts in _URL.findall(text):
        if not _NOT_DIALLED.fullmatch(scheme):
            yield from (found[1] for it in hosts.split(",") if (found := re.match(_HOST, it)))
    for pattern in _IN_TEXT:
        yield from pattern.findall(_URL.sub("", text))


def _of_dotenv(service: Settings) -> dict[str, str]:
    """Return the variables from the `.env` file of each mounted folder. Many frameworks load it automatically."""
    texts = (service.text(f"{mount['target']}/.env") for mount in service.said.get("volumes", ()))
    return dict(re.findall(r"(?m)^(?:export +)?(\w+) *= *[\"']?([^\s\"']*)", "\n".join(texts)))


def _own_names(users: Facts) -> set[str]:
    names: set[str] = set()
    for name, said in users["services"].items():
        names |= {name, said.get("container_name", name), said.get("hostname", name)}
        names |= {link.rpartition(":")[2] for link in said.get("links", ())}
        names |= {
            alias for how in said.get("networks", {}).values() for alias in (how or {}).get("aliases", ())
        }
    return {name.lower() for name in names}


def _is_own_address(host: str, users: Facts) -> bool:
    """Return whether an IP address belongs to the container itself, or to a subnet that the Compose file defines.

    The gateway address of a subnet does not count, because the gateway is this machine.
    """
    with contextlib.suppress(ValueError):
        address = ip_address(host)
        pools = [
            it for net in users.get("networks", {}).values() for it in net.get("ipam", {}).get("config", ())
        ]
        subnets = {
            ip_network(it["subnet"], strict=False): it.get("gateway") for it in pools if "subnet" in it
        }
        inside = any(address in net and host != (gateway or str(net[1])) for net, gateway in subnets.items())
        return inside or address.is_loopback or address.is_unspecified
    return False
