"""The modes of scripts/bench fleet that measure what a site with one device pays: bytes over its link, memory and disk."""

import filecmp
import os
import pathlib
import shutil
import subprocess
import time

from fleet_images import publish, push
from fleet_network import PROGRAM, WORK, background, give_up, pannier
from fleet_shop import DROP_SECONDS, Shop

DAY = 24 * 3600
# A node records its disk once more five minutes after a start has written to a volume.
SETTLING_SECONDS = 360
# The longest time that the soak allows its release, and its upgrade.
SOAK_SECONDS = 3600
DROP_INTERVAL = 120
# A visitor waits one second for an answer, so a busy machine may cause a shorter silence.
TOLERATED_SILENCE = 3


def resume() -> None:
    size = 16 * 10**6
    shop = Shop("shop", 1)
    shop.release(push("1", {}))
    shop.limit(8_000_000)
    control = shop.release(push("2", {"data": os.urandom(size)}))
    image = push("3", {"data": os.urandom(size)})
    before, began = shop.received(), time.monotonic()
    shop.begin_release(image)
    shop.wait("three quarters of the layer", lambda: shop.received() - before > size * 0.75)
    shop.drop()
    shop.wait_for_release(image)
    used = shop.received() - before
    print(f"resume: {used / 1e6:.2f} MB with a drop, {control / 1e6:.2f} MB without: {(used - control) / 1e6:.2f} MB more (target: 1)")
    shop.wait_until_stable()
    print(f"resume: restarts of the untouched service: {shop.stock.restarts(began)}, of the updated one: {shop.till.restarts(began)}")
    print(f"resume: {shop.memory}")


def disk_usage(directory: pathlib.Path) -> int:
    """Without the mounted roots of containers. A file that vanishes meanwhile makes `du` fail, but it still prints the sum."""
    return int(subprocess.run(["du", "-sxB1", directory], capture_output=True, check=False).stdout.split()[0])


def delta() -> None:
    for number, (source, provide) in enumerate({"pushed": push, "registry": publish}.items(), 1):
        shop = Shop(source, number)
        shop.limit(100_000_000)
        files = {f"file{index}": os.urandom(100_000) for index in range(500)}
        first = shop.release(provide("1", files))
        images = disk_usage(WORK / shop.node / "client/images")
        second = shop.release(provide("2", files | {"file250": os.urandom(100_000)}))
        print(f"delta, {source}: {second / 1e6:.2f} MB for the change (target: 0.5), {first / 1e6:.1f} MB for the first release")
        print(f"delta, {source}: the first image takes {images / 1e6:.0f} MB of disk (target: about 50)")
        print(f"delta, {source}: {shop.memory}")


def successor(old: str) -> str:
    """Returns a file with the program that follows `old`."""
    new = shutil.copy(PROGRAM, f"{WORK}/new-program")
    if filecmp.cmp(old, new, shallow=False):
        with open(new, "ab") as file:
            file.write(b"the next version")
    return new


def compressed_size(program: str) -> str:
    if not shutil.which("zstd"):
        return "zstd is missing, so its size under `zstd -19` is unknown"
    packed = subprocess.check_output(["zstd", "-19", "-T0", "-qc", program], timeout=1800)
    return f"{len(packed) / 1e6:.1f} MB under `zstd -19` (the target)"


def upgrade(old: str) -> None:
    """The site without a drop goes first, and so tells where the middle of the transfer is."""
    new = successor(old)
    steady, shop = Shop("steady", 1, old), Shop("shop", 2, old)
    shop.release(push("1", {}))
    pannier("node", "hold", "-for", "2h", "-reason", "it is measured second", shop.node)
    steady.limit(100_000_000)
    before, began = steady.received(), time.monotonic()
    pannier("operator", "upgrade", "-stages", shop.job, new)
    steady.wait("the upgrade without a drop", lambda: steady.runs(new), 900)
    control = steady.received() - before
    steady.confirm_upgrade(new)

    # The transfer takes about 16 s.
    shop.limit(max(control // 2, 64_000))
    before = shop.received()
    pannier("node", "hold", "-end", shop.node)
    shop.wait("half of the program", lambda: shop.received() - before > control / 2 or shop.runs(new))
    is_interrupted = not shop.runs(new)
    if is_interrupted:
        shop.drop()
    shop.wait("the upgrade with a drop", lambda: shop.runs(new), 600)
    used = shop.received() - before
    shop.confirm_upgrade(new)
    drop = "with a drop" if is_interrupted else "in a transfer that was too short for the drop (name an OLD that differs more)"
    print(f"upgrade: {used / 1e6:.2f} MB {drop}, {control / 1e6:.2f} MB without")
    print(f"upgrade: restarts of services: {shop.till.restarts(began) + shop.stock.restarts(began)}; {shop.memory}")
    print(f"upgrade: the program has {os.path.getsize(new) / 1e6:.1f} MB; {compressed_size(new)}")


def mount_disk(directory: pathlib.Path) -> None:
    """The loop device goes away with the mount. Its tables are written at once, or the kernel would do so during the measurement."""
    file = f"{directory}.ext4"
    directory.mkdir()
    subprocess.run(["truncate", "-s", "2G", file], check=True)
    subprocess.run(["mkfs.ext4", "-q", "-b", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0", file], check=True)
    subprocess.run(["mount", "-o", "loop", file, directory], check=True)
    (directory / "lost+found").rmdir()


def written(directory: pathlib.Path) -> int:
    """The bytes that have been written to the device of a directory, including those that waited in memory."""
    subprocess.run(["sync", "-f", directory], check=True)
    device = directory.stat().st_dev
    counters = pathlib.Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
    return int(counters[6]) * 512


def modification_times(directory: pathlib.Path) -> set[tuple[str, str]]:
    command = ["find", str(directory), "-xdev", "-type", "f", "-printf", r"%T@ %P\n"]
    listed = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    return {(name, modified) for modified, name in (line.split(" ", 1) for line in listed.splitlines())}


def writes(seconds: int = 660) -> None:
    data, unused = WORK / "shop0", WORK / "unused"
    mount_disk(data)
    mount_disk(unused)
    shop = Shop("shop", 1, has_memory_limit=False)
    shop.release(push("1", {}))
    time.sleep(SETTLING_SECONDS)
    # Listing the files changes the access times of directories, so it happens outside of the measurement.
    times = modification_times(data)
    before, unused_before, began = written(data), written(unused), time.monotonic()
    time.sleep(seconds)
    used, control = written(data) - before, written(unused) - unused_before
    changed = sorted(name for name, _ in modification_times(data) - times)
    if shop.agent.poll() is not None or shop.stock.restarts(began) or shop.stock.silences(began)[1] > TOLERATED_SILENCE:
        give_up("the site was not idle: its agent or its service has stopped")
    print(f"writes: {used * DAY / seconds / 1e6:.1f} MB a day (target: 5), extrapolated from {used / 1e3:.0f} kB in {seconds} s")
    print(f"writes: an unused disk in the same time: {control / 1e3:.0f} kB")
    print(f"writes: changed files: {', '.join(changed) or 'none'}")


def soak(old: str) -> None:
    size, bits_per_second = 6 * 10**6, 256_000
    new = successor(old)
    shop = Shop("shop", 1, old, is_lossy=True)
    shop.release(push("1", {}))
    image = push("2", {"data": os.urandom(size)})
    drops = []

    def keep_dropping() -> None:
        for _ in range(3 * SOAK_SECONDS // DROP_INTERVAL):
            time.sleep(DROP_INTERVAL - DROP_SECONDS)
            drops.append(time.monotonic())
            shop.drop()

    def report(what: str, since: float, before: int) -> None:
        used, count = shop.received() - before, sum(at > since for at in drops)
        took, least = time.monotonic() - since, used * 8 / bits_per_second
        print(f"soak: {what} took {took:.0f} s with {count} drops; its {used / 1e6:.2f} MB take {least:.0f} s at the full rate")

    shop.limit(bits_per_second)
    background(keep_dropping)
    began, before = time.monotonic(), shop.received()
    shop.begin_release(image)
    shop.wait_for_release(image, SOAK_SECONDS)
    report("the release", began, before)
    shop.wait_until_stable()

    released, before = time.monotonic(), shop.received()
    pannier("operator", "upgrade", "-stages", shop.job, new)
    shop.wait("the upgrade", lambda: shop.runs(new), SOAK_SECONDS)
    report("the upgrade", released, before)
    shop.confirm_upgrade(new)

    at_restart, otherwise = shop.till.silences(began)
    otherwise = max(otherwise, *shop.stock.silences(began))
    restarts = (shop.till.restarts(began), shop.stock.restarts(began))
    print(f"soak: restarts of the updated service: {restarts[0]}, with {at_restart:.1f} s of silence; of the untouched one: {restarts[1]}")
    print(f"soak: the longest other time between answers was {otherwise:.1f} s; {shop.memory}")
    if restarts != (1, 0) or otherwise > TOLERATED_SILENCE:
        give_up("the services must answer all the time, except at the one restart of the updated one")
