"""Volumes of all kinds, the container's own files, and paths that pannier uses for other jobs."""

from project import Project
from registry import WITH_FILES, WITH_VOLUME
from scenario import scenario, service


@scenario
def volume_lasts_until_down_v(p: Project) -> None:
    p.volumes("data")
    p.define(app=service(volumes=["data:/data"]))
    p.up()
    p.do("app", "echo rows >/data/file")
    for command in ["down", "down -v"]:
        p.compose(command)
        p.up()
        p.files("app", "/data")


@scenario
def volume_filled_from_image(p: Project) -> None:
    p.volumes("filled", "empty")
    nocopy = {"type": "volume", "source": "empty", "target": "/local", "volume": {"nocopy": True}}
    p.define(app=service(image=WITH_FILES, volumes=["filled:/seeded", nocopy, "./bound:/secrets"]))
    p.up()
    p.files("app", "/seeded", "/local", "/secrets")
    p.see("app", "stat -c '%n %u:%g %a' /seeded /seeded/file")


@scenario
def volume_shared_read_only(p: Project) -> None:
    p.volumes("data")
    p.define(writer=service(volumes=["data:/data"]), reader=service(volumes=["data:/data:ro"]))
    p.up()
    p.do("writer", "echo rows >/data/file")
    p.do("reader", "rm /data/file")
    p.files("reader", "/data")


@scenario
def volume_of_image_outlives_updates(p: Project) -> None:
    p.define(db=service(image=WITH_VOLUME))
    p.up()
    p.do("db", "echo rows >/data/file")
    p.services["db"]["ports"] = ["9010:8080"]
    p.up()
    p.files("db", "/data")
    p.up("--force-recreate")
    p.files("db", "/data")


@scenario
def volume_of_image_after_down(p: Project) -> None:
    p.define(db=service(image=WITH_VOLUME))
    p.up()
    p.do("db", "echo rows >/data/file")
    p.compose("down")
    p.up()
    p.files("db", "/data")


@scenario
def volume_anonymous(p: Project) -> None:
    p.define(app=service(volumes=["/data"]))
    p.up()
    p.do("app", "echo rows >/data/file")
    p.edit("app")
    p.up()
    p.files("app", "/data")
    p.up("--force-recreate --renew-anon-volumes")
    p.files("app", "/data")


@scenario
def volume_anonymous_per_replica(p: Project) -> None:
    p.define(app=service(volumes=["/data"], scale=2))
    p.up()
    p.compose("exec -T --index 1 app touch /data/first")
    p.see("--index 1 app", "ls /data")
    p.see("--index 2 app", "ls /data")


@scenario
def volume_external(p: Project) -> None:
    p.top["volumes"] = {"data": {"external": True, "name": "shared-by-name"}}
    p.define(app=service(volumes=["data:/data"]))
    p.up()
    owner = p.other("owner")
    owner.top["volumes"] = {"data": {"name": "shared-by-name"}}
    owner.define(app=service(volumes=["data:/data"]))
    owner.up()
    owner.do("app", "echo rows >/data/file")
    owner.compose("down")
    p.up()
    p.compose("down -v")
    p.up()
    p.files("app", "/data")


@scenario
def volume_removed_from_file(p: Project) -> None:
    p.volumes("data")
    p.define(app=service(volumes=["data:/data"]))
    p.up()
    p.do("app", "echo rows >/data/file")
    p.volumes()
    p.define(app=service())
    p.up()
    p.files("app", "/data")
    p.volumes("data")
    p.define(app=service(volumes=["data:/moved"]))
    p.up()
    p.files("app", "/moved")


@scenario
def volume_subpath(p: Project) -> None:
    p.volumes("data")
    p.define(whole=service(volumes=["data:/data"]))
    p.up()
    p.do("whole", "mkdir /data/part; echo inside >/data/part/file; echo outside >/data/other")
    p.define(part=service(volumes=[p.engine.subpath_mount(p.name, "data", "part", "/part")]))
    p.up()
    p.do("part", "echo written >/part/new")
    p.files("part", "/part")
    p.files("whole", "/data")


@scenario
def volumes_from(p: Project) -> None:
    p.volumes("named")
    p.define(store=service(image=WITH_VOLUME, volumes=["named:/named", "./bound:/bound", "/anonymous"]))
    p.define(writer=service(volumes_from=["store"]), reader=service(volumes_from=["store:ro"]))
    p.up()
    p.do("writer", "for name in data named bound anonymous; do echo $name >/$name/file; done")
    # No step writes in `reader`: Compose 5.5 ignores `:ro` here, against its specification.
    for name in ["store", "reader"]:
        p.files(name, "/data", "/named", "/bound", "/anonymous")


@scenario
def own_files_last_until_replaced(p: Project) -> None:
    p.define(app=service(tmpfs=["/memory"]))
    p.up()
    p.do("app", "echo own >/file; echo memory >/memory/file")
    p.compose("restart")
    p.files("app", "/file", "/memory")
    p.compose("stop")
    p.compose("start")
    p.files("app", "/file")
    p.up("--force-recreate")
    p.files("app", "/file")


@scenario
def image_files_at_task_paths(p: Project) -> None:
    p.define(app=service(image=WITH_FILES, environment={"DB_PASSWORD": "a-long-password"}), plain=service())
    p.up()
    p.files("app", "/secrets", "/local", "/alloc")
    p.see("plain", "ls -d /secrets /local /alloc")


@scenario
def mounts_at_task_paths(p: Project) -> None:
    p.write("keys/key", "host")
    p.write("token", "secret")
    p.volumes("data")
    p.top["secrets"] = {"token": {"file": "./token"}}
    p.define(app=service(volumes=["./keys:/secrets:ro", "data:/local"], secrets=["token"]))
    p.up()
    p.do("app", "echo rows >/local/file")
    p.up("--force-recreate")
    p.files("app", "/secrets", "/local", "/run/secrets")


@scenario
def configs_and_secrets(p: Project) -> None:
    p.write("settings", "from a file")
    p.environment["TOKEN"] = "from the shell"
    p.top["configs"] = {"settings": {"file": "./settings"}, "inline": {"content": "inline"}}
    p.top["secrets"] = {"token": {"environment": "TOKEN"}}
    p.define(app=service(configs=["settings", {"source": "inline", "target": "/etc/inline"}], secrets=["token"]))
    p.up()
    p.files("app", "/settings", "/etc/inline", "/run/secrets")
