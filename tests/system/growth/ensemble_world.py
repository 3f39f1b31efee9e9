"""Three members with those who copy their tree, a standby and a sidecar, and the cases for these."""

import shutil

from system.apache.servers import following
from system.growth import inputs
from system.growth.actions import Action, admin, tool
from system.growth.cases import Case, Input
from system.growth.cost import CONSTANT, LINEAR
from system.growth.server_world import ServerWorld
from system.kit.ensemble import Server, serve
from system.kit.programs import Product


class EnsembleWorld(ServerWorld):
    """The admin port is the standby's. Copies of the tree do not pass the link, so only their time counts."""

    member_count = 3

    def __init__(self, site, size: int):
        super().__init__(site, size)
        first_port = self.server.port + 10 * self.member_count
        self.standby = Server(site, Product.QUORATE, f"size{size}-standby", 100, first_port=first_port)
        shared = "4lw.commands.whitelist", "quorate.adminTokenFile"
        self.standby.settings |= following(self.ensemble) | {key: self.server.settings[key] for key in shared}
        self.standby.add_lines([self.standby])
        self.servers.append(self.standby)

        self.admin = self.link.to(self.standby.admin_port)
        self.values |= {"standby": self.admin, "token": site.directory / "token", "probes": first_port + 6}


def copied_nodes(world: EnsembleWorld) -> None:
    inputs.plant(world, "/tree")


def new_standby(world: EnsembleWorld) -> None:
    if world.standby.is_running():
        world.standby.kill()
    world.standby.wipe()
    world.standby.config.unlink(missing_ok=True)
    world.standby.start()
    serve([world.standby])
    assert world.standby.metric("znode_count") > world.size


def copy_to_sidecar(world: EnsembleWorld) -> str:
    shutil.rmtree(world.directory / "sidecar", ignore_errors=True)
    arguments = f"--ensemble {world.endpoint} --data sidecar --listen 127.0.0.1:$spare_port"
    return world.quorate(f"sidecar {arguments} --probe-port $probes", stop_at="to=Observing")


SIDECAR = Action("quorate sidecar", "quorate sidecar --ensemble", copy_to_sidecar)
PROMOTE = "promote --admin $standby --auth-file $token --abandon-clients --yes"

TABLE = [
    Input(
        copied_nodes,
        10_000,
        [
            Case(LINEAR, SIDECAR, "Observing"),
            Case(CONSTANT, admin("standby"), "zxid", new_standby),
            # The promoted member writes a snapshot.
            Case(LINEAR, tool(PROMOTE), "promoted", new_standby),
        ],
        EnsembleWorld,
    )
]
