"""Restart policies, finished services, dependencies, hooks and the order of stopping."""

from project import Project
from scenario import STAY, Service, after, health, once, scenario, service, shell

LOG = ["log:/log"]
# Longer than the first delay before a restart, in Docker and in pannier.
NO_RESTART_SECONDS = 2.5


def define_logged(p: Project, **services: Service) -> None:
    """Gives the services a common volume at /log, and adds the service `viewer` to read it."""
    p.volumes("log")
    p.define(**{name: {**keys, "volumes": LOG} for name, keys in {**services, "viewer": service()}.items()})


def ends_once(name: str, code: int, **keys: object) -> Service:
    """Ends with this code in its first run, and stays in later ones."""
    return once(f"trap 'exit 0' TERM; echo run >>/log/{name}; [ $(wc -l </log/{name}) -gt 1 ] || exit {code}; {STAY}", **keys)


@scenario
def restart_after_success(p: Project) -> None:
    policies = {"never": "no", "failure": "on-failure", "always": "always", "unless": "unless-stopped"}
    define_logged(p, unset=ends_once("unset", 0), **{name: ends_once(name, 0, restart=policy) for name, policy in policies.items()})
    p.up()
    p.files("viewer", "/log", steady=NO_RESTART_SECONDS)
    p.containers()


@scenario
def restart_after_failure(p: Project) -> None:
    policies = {"never": "no", "failure": "on-failure", "always": "always"}
    define_logged(p, **{name: ends_once(name, 3, restart=policy) for name, policy in policies.items()})
    p.up()
    p.files("viewer", "/log", steady=NO_RESTART_SECONDS)
    p.containers()


@scenario
def restart_limit(p: Project) -> None:
    define_logged(p, app=once("until [ -e /log/go ]; do sleep 0.1; done; echo run >>/log/app; exit 3", restart="on-failure:2"))
    p.up()
    p.do("viewer", "touch /log/go")
    p.files("viewer", "/log", steady=NO_RESTART_SECONDS)
    p.containers()


@scenario
def crash_without_restart_policy(p: Project) -> None:
    define_logged(p, app=once("trap 'exit 0' TERM; echo run >>/log/app; until rm /log/crash 2>/dev/null; do sleep 0.1; done; exit 3"))
    p.up()
    p.do("viewer", "touch /log/crash")
    p.files("viewer", "/log/app", steady=NO_RESTART_SECONDS)


@scenario
def finished_service_and_up(p: Project) -> None:
    define_logged(p, step=once("echo run >>/log/step"))
    p.up()
    p.containers()
    p.up()
    p.files("viewer", "/log")
    p.containers()


@scenario
def finished_service_and_other_update(p: Project) -> None:
    define_logged(p, step=once("echo run >>/log/step"))
    p.up()
    p.containers()
    p.edit("viewer")
    p.up("viewer")
    p.files("viewer", "/log", steady=1)
    p.containers()


@scenario
def depends_on_healthy(p: Project) -> None:
    db = service("sleep 1; echo db >>/log/order", healthcheck=health("grep db /log/order"))
    define_logged(p, db=db, app=service("echo app >>/log/order", depends_on=after("db", "healthy")))
    p.up()
    p.files("viewer", "/log")


@scenario
def depends_on_unhealthy(p: Project) -> None:
    p.define(db=service(healthcheck=health("false", retries=1)), app=service(depends_on=after("db", "healthy")))
    p.up()
    p.query("ps --services --status running app")


@scenario
def depends_on_completed(p: Project) -> None:
    app = service("echo app >>/log/order", depends_on=after("migrate", "completed_successfully"))
    define_logged(p, migrate=once("sleep 0.5; echo migrate >>/log/order"), app=app)
    p.up()
    p.containers()
    p.up()
    p.files("viewer", "/log")
    p.containers()


@scenario
def depends_on_failed_step(p: Project) -> None:
    p.define(migrate=once("exit 4"), app=service(depends_on=after("migrate", "completed_successfully")))
    p.up()
    p.query("ps --services --status running")


@scenario
def depends_on_optional(p: Project) -> None:
    p.define(cache=service(profiles=["full"]), app=service(depends_on=after("cache", "started", required=False)))
    p.up()
    p.containers()


@scenario
def depends_on_with_restart(p: Project) -> None:
    follower = service("echo run >>/log/follower", depends_on=after("db", "started", restart=True))
    define_logged(p, db=service(), follower=follower, other=service("echo run >>/log/other", depends_on=["db"]))
    p.up()
    p.containers()
    p.compose("restart db")
    p.files("viewer", "/log")
    p.edit("db")
    p.up()
    p.files("viewer", "/log")
    p.containers()


def define_chain(p: Project) -> None:
    """Dependents need longer to end, so the log has them first only if the engine waits for them."""
    define_logged(
        p,
        db=service("touch /log/db", on_term="echo db >>/log/order"),
        app=service("touch /log/app", on_term="sleep 0.4; echo app >>/log/order", depends_on=["db"]),
        proxy=service("touch /log/proxy", on_term="sleep 0.8; echo proxy >>/log/order", depends_on=["app"]),
    )
    p.up()
    p.see("viewer", "ls /log")


@scenario
def order_of_down(p: Project) -> None:
    define_chain(p)
    p.compose("down")
    p.up("viewer")
    p.files("viewer", "/log")


@scenario
def order_of_stop(p: Project) -> None:
    define_chain(p)
    p.compose("stop db app proxy")
    p.files("viewer", "/log")


@scenario
def grace_period(p: Project) -> None:
    slow = service("touch /log/slow", on_term="sleep 2; echo finished >/log/slow", stop_grace_period="2m")
    stuck = service("touch /log/stuck", on_term="sleep 8; echo finished >/log/stuck", stop_grace_period="1s")
    define_logged(p, slow=slow, stuck=stuck)
    p.up()
    p.see("viewer", "ls /log")
    p.compose("stop slow stuck")
    p.files("viewer", "/log")
    p.containers()


@scenario
def stop_signal(p: Project) -> None:
    define_logged(p, app=service("trap 'echo USR1 >/log/app; exit 7' USR1; touch /log/app", stop_signal="SIGUSR1"))
    p.up()
    p.see("viewer", "ls /log")
    p.compose("stop app")
    p.files("viewer", "/log")
    p.containers()


@scenario
def hooks(p: Project) -> None:
    post_start = [{"command": shell("echo post_start $(id -u) $PWD $WORD >>/log/order"), "working_dir": "/tmp", "environment": ["WORD=x"]}]
    pre_stop = [{"command": shell("echo pre_stop >>/log/order")}]
    define_logged(p, app=service(on_term="echo TERM >>/log/order", post_start=post_start, pre_stop=pre_stop))
    p.up()
    p.files("viewer", "/log")
    p.compose("stop app")
    p.compose("start app")
    p.files("viewer", "/log")
    p.compose("down app")
    p.files("viewer", "/log")


@scenario
def hook_as_root(p: Project) -> None:
    p.define(app=service(user="app", volumes=["/data"], post_start=[{"command": "chown 1500 /data", "user": "root"}]))
    p.up()
    p.see("app", "id -u; stat -c %u /data")


@scenario
def hook_that_fails(p: Project) -> None:
    p.define(app=service(post_start=[{"command": "false"}]))
    p.up()


@scenario
def cpu_limit(p: Project) -> None:
    p.define(short=service(cpus=0.5), long=service(deploy={"resources": {"limits": {"cpus": "0.25"}}}))
    p.up()
    for name in p.services:
        p.see(name, "cd /sys/fs/cgroup; cat cpu.max cpu/cpu.cfs_quota_us cpu/cpu.cfs_period_us | xargs | awk '{print $1 / $2}'")
