"""Who reaches whom: projects, networks, names and published ports. Each scenario has its own ports, since they share a node."""

import subprocess
import sys

from project import Project
from sandbox import NEIGHBOUR, NODE, as_neighbour
from scenario import scenario, service, web

# The kernel counts datagrams for closed ports, so a container needs no UDP server to show that it got one.
GOT_DATAGRAM = "awk '/^Udp: [0-9]/ {print ($3 > 0 ? \"received\" : \"nothing\")}' /proc/net/snmp"


def send_datagram(port: int) -> None:
    script = f"import socket; socket.socket(type=socket.SOCK_DGRAM).sendto(b'x', ('{NODE}', {port}))"
    subprocess.run(as_neighbour(sys.executable, "-c", script), check=True)


@scenario
def names_of_a_service(p: Project) -> None:
    p.define(db=web("db", container_name="custom-name", hostname="custom-host", networks={"default": {"aliases": ["alias"]}}))
    p.define(plain=web("plain"), app=service(links=["db:linked"]))
    p.up()
    p.reaches("app", "db", "custom-name", "custom-host", "alias", "linked", f"{p.name}-plain-1", "unknown")


@scenario
def name_follows_replacement(p: Project) -> None:
    p.define(db=web("first"), app=service())
    p.up()
    p.reaches("app", "db")
    p.define(db=web("second"))
    p.up()
    p.reaches("app", "db")
    p.compose("stop db")
    p.reaches("app", "db")


@scenario
def name_server_address(p: Project) -> None:
    p.define(db=web("db", scale=2), app=service())
    p.up()
    p.see("app", "grep ^nameserver /etc/resolv.conf")
    p.see("app", "nslookup -type=a db. 127.0.0.11 | grep -c '^Address: [0-9.]*$'")


@scenario
def projects_are_separated(p: Project) -> None:
    other = p.other("second")
    p.define(db=web("first db"), app=service())
    other.define(db=web("second db"), cache=web("second cache"))
    p.up()
    other.up()
    other.reaches("db", "cache", "db")
    p.reaches("app", "db", "cache", address_of_cache=other.address("cache"))


@scenario
def networks_are_separated(p: Project) -> None:
    p.top["networks"] = {"front": {}, "back": {}}
    p.define(proxy=web("proxy", networks=["front"]), app=web("app", networks=["front", "back"]), db=web("db", networks=["back"]))
    p.define(plain=web("plain"))
    p.up()
    p.reaches("app", "proxy", "db", "plain")
    p.reaches("proxy", "app", "db", address_of_db=p.address("db"))


@scenario
def network_joined_and_left(p: Project) -> None:
    p.top["networks"] = {"back": {}}
    p.define(db=web("db", networks=["back"]), app=web("app"))
    for networks in [["default", "back"], ["default"]]:
        p.services["app"]["networks"] = networks
        p.up()
        p.reaches("app", "app", "db", address_of_db=p.address("db"))
        p.containers()


@scenario
def network_internal(p: Project) -> None:
    p.top["networks"] = {"back": {"internal": True}}
    p.define(db=web("db", networks=["back"]), app=web("app", networks=["default", "back"]))
    p.up()
    p.reaches("app", "db", other_machine=NEIGHBOUR)
    p.reaches("db", "app", other_machine=NEIGHBOUR)


@scenario
def network_external(p: Project) -> None:
    p.top["networks"] = {"edge": {"external": True, "name": "shared-edge"}}
    p.define(app=web("app", networks=["default", "edge"]), db=web("db"))
    p.up()
    owner = p.other("owner")
    owner.top["networks"] = {"default": {"name": "shared-edge"}}
    owner.define(proxy=web("proxy"))
    owner.up()
    p.up()
    p.reaches("app", "proxy", "db")
    owner.reaches("proxy", "app", "db", address_of_db=p.address("db"))
    p.compose("down")
    owner.reaches("proxy", "proxy", "app")


@scenario
def network_fixed_address(p: Project) -> None:
    p.top["networks"] = {"fixed": {"ipam": {"config": [{"subnet": "10.88.5.0/24"}]}}}
    p.define(db=web("db", networks={"fixed": {"ipv4_address": "10.88.5.53"}}), app=service(networks=["fixed"]))
    p.up()
    p.reaches("app", "db", "10.88.5.53")
    p.edit("db")
    p.up()
    p.reaches("app", "10.88.5.53")
    p.see("db", "hostname -i")


@scenario
def network_mode_service(p: Project) -> None:
    p.define(vpn=web("vpn", ports=["9030:8081"]), app=web("app", port=8081, network_mode="service:vpn"), other=web("other"))
    p.up()
    p.containers()
    p.reaches("app", "127.0.0.1", "other")
    p.reaches("other", "vpn:8081", "app:8081")
    p.published(9030)
    p.edit("vpn")
    p.up()
    p.published(9030)
    p.containers()


@scenario
def network_mode_none_and_host(p: Project) -> None:
    p.define(alone=web("alone", network_mode="none"), host=web("host", port=9031, network_mode="host"))
    p.up()
    p.published(9031)
    p.reaches("alone", "127.0.0.1", other_machine=NEIGHBOUR)


@scenario
def ports_are_published(p: Project) -> None:
    p.define(app=web("app", ports=["9032:8080", "127.0.0.1:9033:8080"], expose=["8080"]))
    p.up()
    p.published(9032, 9033, 8080)
    p.services["app"]["ports"] = ["9034:8080"]
    p.up()
    p.published(9032, 9034)
    p.compose("stop")
    p.published(9034)


@scenario
def port_has_one_protocol(p: Project) -> None:
    p.define(tcp=web("tcp", ports=["9035:8080"]), udp=web("udp", ports=["9036:8080/udp"]))
    p.up()
    p.published(9035, 9036)
    send_datagram(9035)
    send_datagram(9036)
    p.see("udp", GOT_DATAGRAM)
    p.see("tcp", GOT_DATAGRAM)


@scenario
def port_shared_by_protocols(p: Project) -> None:
    p.define(tcp=web("tcp", ports=["9037:8080/tcp"]), udp=web("udp", ports=["9037:8080/udp"]))
    p.up()
    p.published(9037)
    send_datagram(9037)
    p.see("udp", GOT_DATAGRAM)


@scenario
def port_of_another_project(p: Project) -> None:
    other = p.other("second")
    p.define(app=web("first", ports=["9038:8080"]))
    other.define(app=web("second", ports=["9038:8080"]))
    p.up()
    other.up()
    p.published(9038)
    other.define(app=service())
    other.up()
    other.reaches("app", published_port=f"{NODE}:9038")
