"""Binds: directories and files of the host in containers."""

import os

from project import Project
from scenario import host_scenario, scenario, service


@host_scenario
def bind_is_live(p: Project) -> None:
    p.write("data/first", "host")
    p.define(app=service(volumes=["./data:/data"]))
    p.up()
    p.containers()
    p.write("data/second", "edited later")
    p.do("app", "echo container >/data/third; rm /data/first")
    p.files("app", "/data")
    p.host_files("data")
    p.up()
    p.containers()


@host_scenario
def bind_missing_directory(p: Project) -> None:
    p.define(app=service(volumes=["./deep/data:/data"]))
    p.up()
    p.do("app", "echo written >/data/file")
    p.compose("down -v")
    p.host_files("deep")


@host_scenario
def bind_absolute(p: Project) -> None:
    p.write("../absolute-media/film", "host")
    p.define(app=service(volumes=[f"{p.directory.parent}/absolute-media:/media"]))
    p.up()
    p.do("app", "cp /media/film /media/copy")
    p.compose("down -v")
    p.host_files("../absolute-media")


@host_scenario
def bind_from_variables(p: Project) -> None:
    p.write(".env", f"STORAGE={p.directory.parent}/variable-storage\nUPLOADS=./uploads")
    p.define(app=service(volumes=["${STORAGE}/db:/db", "${UPLOADS}:/uploads", "${PWD}/cache:/cache", "~/variable-home:/home"]))
    p.up()
    p.do("app", "for name in db uploads cache home; do echo $name >/$name/file; done")
    for path in ["../variable-storage", "uploads", "cache", "../../home/variable-home"]:
        p.host_files(path)


@host_scenario
def bind_single_file_is_live(p: Project) -> None:
    p.write("app.conf", "first")
    p.define(app=service(volumes=["./app.conf:/etc/app.conf"]))
    p.up()
    p.write("app.conf", "second")
    p.do("app", "echo appended >>/etc/app.conf")
    p.host_files("app.conf")


@host_scenario
def bind_by_driver_options(p: Project) -> None:
    p.write("store/first", "host")
    p.top["volumes"] = {"data": {"driver": "local", "driver_opts": {"type": "none", "o": "bind", "device": f"{p.directory}/store"}}}
    p.define(app=service(volumes=["data:/data"]))
    p.up()
    p.do("app", "echo container >/data/second")
    p.compose("down -v")
    p.host_files("store")


@scenario
def bind_without_create_host_path(p: Project) -> None:
    p.define(app=service(volumes=[{"type": "bind", "source": "./missing", "target": "/data", "bind": {"create_host_path": False}}]))
    p.up()


@scenario
def bind_outlives_updates(p: Project) -> None:
    p.write("data/seed", "host")
    p.define(app=service(volumes=["./data:/data"]))
    p.up()
    p.do("app", "echo container >/data/new; echo changed >/data/seed")
    p.compose("restart")
    p.edit("app")
    p.up()
    p.files("app", "/data")


@scenario
def bind_outlives_down_v(p: Project) -> None:
    p.define(app=service(volumes=["./library:/library"]))
    p.up()
    p.do("app", "echo photo >/library/file")
    p.compose("down -v")
    p.up()
    p.files("app", "/library")


@scenario
def bind_new_local_file(p: Project) -> None:
    p.define(app=service(volumes=["./data:/data"]))
    p.up()
    p.do("app", "echo rows >/data/database")
    p.write("data/notes", "host")
    p.up()
    p.files("app", "/data")


@scenario
def bind_local_edit_arrives(p: Project) -> None:
    p.write("data/by-host", "first")
    p.write("data/by-container", "first")
    p.write("data/removed", "first")
    p.define(app=service(volumes=["./data:/data"]))
    p.up()
    p.do("app", "echo second >/data/by-container; rm /data/removed")
    p.write("data/by-host", "second")
    p.up()
    p.files("app", "/data")


@scenario
def bind_read_only(p: Project) -> None:
    p.write("conf/changed", "first")
    p.write("conf/removed", "first")
    p.define(app=service(volumes=["./conf:/conf:ro"]))
    p.up()
    p.do("app", "touch /conf/new")
    p.files("app", "/conf")
    p.write("conf/changed", "second")
    (p.directory / "conf/removed").unlink()
    p.up()
    p.files("app", "/conf")


@scenario
def bind_single_files(p: Project) -> None:
    p.write("fixed.conf", "fixed")
    p.write("state.json", "first")
    p.define(app=service(volumes=["./fixed.conf:/etc/fixed.conf:ro", "./state.json:/app/state.json"]))
    p.up()
    p.do("app", "echo no >/etc/fixed.conf")
    p.do("app", "echo second >>/app/state.json")
    p.edit("app")
    p.up()
    p.files("app", "/etc/fixed.conf", "/app", "/etc/group")


@scenario
def bind_owners_and_modes(p: Project) -> None:
    for name in ["fixed", "data"]:
        p.write(f"{name}/key", "private", mode=0o600, owner=1500)
        p.write(f"{name}/run", "script", mode=0o755)
        (p.directory / name / "empty").mkdir(mode=0o700)
        (p.directory / name / "link").symlink_to("key")
        os.chown(p.directory / name, 1500, 1600)
    p.define(app=service(user="app", volumes=["./fixed:/fixed:ro", "./data:/data"]))
    p.up()
    p.see("app", "stat -c '%n %u:%g %A' /fixed /fixed/* /data /data/*")
    p.do("app", "cat /fixed/link >/data/copy")


@scenario
def bind_shared_by_services(p: Project) -> None:
    p.define(writer=service(volumes=["./shared:/out"]), reader=service(volumes=["./shared:/in:ro"]))
    p.up()
    p.do("writer", "echo message >/out/file")
    p.files("reader", "/in")
    p.do("reader", "rm /in/file")


@scenario
def bind_nested_sources(p: Project) -> None:
    p.write("data/uploads/first", "host")
    p.define(whole=service(volumes=["./data:/data"]), part=service(volumes=["./data/uploads:/uploads"]))
    p.up()
    p.do("part", "echo part >/uploads/second")
    p.do("whole", "echo whole >/data/uploads/third")
    p.files("whole", "/data")
    p.files("part", "/uploads")


@scenario
def bind_nested_targets(p: Project) -> None:
    p.write("source/main", "source")
    p.write("source/modules/hidden", "source")
    p.write("settings", "settings")
    p.define(app=service(volumes=["./settings:/app/settings:ro", "/app/modules", "./source:/app"]))
    p.up()
    p.files("app", "/app")


@scenario
def bind_of_some_megabytes(p: Project) -> None:
    p.write("site/large", "0123456789" * 300_000)
    p.define(app=service(volumes=["./site:/site:ro"]))
    p.up()
    p.see("app", "md5sum /site/large")


@scenario
def bind_moves_to_another_service(p: Project) -> None:
    p.define(old=service(volumes=["./data:/data"]))
    p.up()
    p.do("old", "echo rows >/data/file")
    p.services = {"new": service(volumes=["./data/:/elsewhere"])}
    p.up("--remove-orphans")
    p.files("new", "/elsewhere")
