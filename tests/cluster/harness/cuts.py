"""Network partitions: packets are dropped silently, as by a broken switch."""
import contextlib

from harness import machine

TABLE = """
table inet faults {
  chain forward { type filter hook forward priority -10; }
  chain input { type filter hook input priority -10; }
  chain output { type filter hook output priority -10; }
}
"""


def nft(*arguments, **options):
    return machine.inside("nft", *arguments, **options)


def family(address):
    return "ip6" if ":" in address else "ip"


@contextlib.contextmanager
def between(address, others):
    """Drops all packets between `address` and `others`, including those of established connections."""
    rules = []
    for other in others:
        rules += [f"add rule inet faults forward {family(one)} saddr {one} {family(two)} daddr {two} drop"
                  for one, two in ((address, other), (other, address))]
    with applied(rules):
        yield


def one_way(source, destination, port):
    """Drops the packets of connections that `source` opens to a port. Connections in the other direction work."""
    ip = family(source)
    return applied([f"add rule inet faults forward {ip} saddr {source} {ip} daddr {destination} tcp dport {port} drop"])


@contextlib.contextmanager
def from_api_server(address):
    """Cuts `address` off from the API server by port (6443), because any node network address reaches the server."""
    with applied([f"add rule inet faults input {family(address)} saddr {address} tcp dport 6443 drop",
                  f"add rule inet faults output {family(address)} daddr {address} tcp sport 6443 drop"]):
        yield


@contextlib.contextmanager
def from_everything(*addresses):
    """Drops all packets to and from these addresses."""
    with applied([f"add rule inet faults {chain} {family(address)} {side} {address} drop" for address in addresses
                  for chain in ("forward", "input", "output") for side in ("saddr", "daddr")]):
        yield


@contextlib.contextmanager
def applied(rules):
    nft("-f", "-", input=TABLE + "\n".join(rules) + "\n")
    try:
        yield
    finally:
        # Concurrent network partitions share one nftables table, so delete only the rules added here.
        for chain in ("forward", "input", "output"):
            for line in nft("-a", "list", "chain", "inet", "faults", chain).splitlines():
                rule, mark, handle = line.strip().partition(" # handle ")
                if mark and any(is_rule(rule, chain, one) for one in rules):
                    nft("delete", "rule", "inet", "faults", chain, "handle", handle)


def is_rule(listed, chain, added):
    return added.removeprefix(f"add rule inet faults {chain} ") == listed


def heal():
    """Removes all network partitions, including those left by a failed test."""
    nft("delete", "table", "inet", "faults", check=False)
