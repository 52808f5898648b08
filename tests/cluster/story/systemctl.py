#!/usr/bin/env python3
"""Stands in for systemd: starts the unit that `pannier install` has written, and reports the status that the agent sends."""

import os, pathlib, socket, subprocess, sys

STATUS = pathlib.Path("/run/status")

if sys.argv[1] == "restart" and os.fork() == 0:
    log = os.open("/run/agent.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    os.dup2(log, 1)
    os.dup2(log, 2)
    notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    notifications.bind("/run/notify")
    unit = pathlib.Path("/etc/systemd/system/pannier.service").read_text()
    command = unit.split("\nExecStart=")[1].splitlines()[0]
    environment = {"PATH": os.environ["PATH"], "NOTIFY_SOCKET": "/run/notify"}
    agent = f"(read -r pid _ </proc/self/stat; echo $pid >/run/agent.pid; exec {command})"
    first_start = "[ ! -e /etc/pannier.d/first-start ] || . /etc/pannier.d/first-start"
    subprocess.Popen(["sh", "-c", f"{first_start}; {agent}; echo ended >{STATUS}"], cwd="/", env=environment)
    while True:
        STATUS.write_text(notifications.recv(1000).decode().partition("STATUS=")[2])
elif sys.argv[1] == "show":
    status = STATUS.read_text().strip() if STATUS.exists() else ""
    print("ActiveState=failed" if status == "ended" else f"ActiveState=active\nStatusText={status}")
