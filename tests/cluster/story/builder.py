#!/usr/bin/env python3
"""Stands in for docker, with the images in the home directory. A Dockerfile has only a `FROM` line, which names the test's registry."""

import argparse, json, pathlib, shutil, subprocess, sys, tarfile

STORE = pathlib.Path.home() / "images"


def tagged(name):
    return name if ":" in name.rpartition("/")[2] else f"{name}:latest"


def archive(name):
    return STORE / tagged(name).replace("/", "%").replace(":", "%")


def existing(name):
    if not archive(name).exists():
        sys.exit(f"Error response from daemon: No such image: {tagged(name)}")
    return archive(name)


def build(arguments):
    base = pathlib.Path(arguments.context, arguments.file).read_text().split()[1]
    STORE.mkdir(exist_ok=True)
    archive(arguments.tag).unlink(missing_ok=True)
    target = f"docker-archive:{archive(arguments.tag)}:{tagged(arguments.tag)}"
    subprocess.run(["skopeo", "copy", "--quiet", "--src-tls-verify=false", f"docker://{base}", target], check=True)


def save(arguments):
    with existing(arguments.name).open("rb") as file:
        shutil.copyfileobj(file, sys.stdout.buffer)


def inspect(arguments):
    with tarfile.open(existing(arguments.name)) as image:
        identifier = "sha256:" + json.load(image.extractfile("manifest.json"))[0]["Config"].removesuffix(".json")
    print(identifier if arguments.format else json.dumps([{"Id": identifier, "RepoTags": [tagged(arguments.name)]}]))


parser = argparse.ArgumentParser()
commands = parser.add_subparsers(required=True)
command = commands.add_parser("build")
command.add_argument("--tag", "-t", required=True)
command.add_argument("--file", "-f", default="Dockerfile")
command.add_argument("context")
command.set_defaults(run=build)
command = commands.add_parser("save")
command.add_argument("name")
command.set_defaults(run=save)
command = commands.add_parser("image").add_subparsers(required=True).add_parser("inspect")
command.add_argument("--format", "-f", choices=["{{.Id}}", "{{.ID}}"])
command.add_argument("name")
command.set_defaults(run=inspect)
parsed = parser.parse_args()
parsed.run(parsed)
