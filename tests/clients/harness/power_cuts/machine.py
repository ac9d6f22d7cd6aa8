"""A standalone process whose data directories are on cloud disks with volatile write caches."""

import base64
import re
import time
import uuid
from dataclasses import dataclass
from pathlib import Path
from random import Random

from .. import disk
from ..broker import REPOSITORY, Broker
from ..cli import milena
from .model import Violation

CLOUD_DISK = REPOSITORY / "tests/tools/cloud-disk/cloud-disk"
MKFS_EXT4 = ["mkfs.ext4", "-q", "-b4096", "-m0", "-Elazy_itable_init=0,lazy_journal_init=0"]
# The command that creates each file system, and its mount options. XFS needs at least 300 MiB.
FILE_SYSTEMS = {
    "ext4": (MKFS_EXT4, "data=ordered"),
    "ext4-writeback": (MKFS_EXT4, "data=writeback"),
    "xfs": (["mkfs.xfs", "-q"], "nouuid"),
}
# Short intervals, so that faults interrupt the background tasks.
CONFIG = {
    "auto.create.topics.enable": "false",
    "log.cleaner.backoff.ms": 300,
    "log.retention.check.interval.ms": 500,
    "log.segment.delete.delay.ms": 100,
    "offsets.topic.num.partitions": 3,
    "offsets.topic.segment.bytes": 1 << 20,
    "remote.log.manager.task.interval.ms": 300,
    "transaction.state.log.num.partitions": 3,
    "transaction.state.log.segment.bytes": 1 << 20,
}


@dataclass(frozen=True)
class Hardware:
    brokers: int
    # Data directories of a single broker.
    directories: int
    file_system: str
    # Size of each volume.
    megabytes: int
    # Duration of each write and flush.
    latency_ms: int


class Volume:
    """A file system at `path`, whose image outlasts power cuts."""

    def __init__(self, path: Path, hardware: Hardware) -> None:
        self.path = path
        self.is_mounted = False
        mkfs, mount_options = FILE_SYSTEMS[hardware.file_system]
        image = path.with_suffix(".img")
        with image.open("wb") as file:
            file.truncate(hardware.megabytes << 20)
        disk.run(*mkfs, image)
        self.variables = [
            f"EXT4_IMAGE={image}",
            f"MOUNT_OPTIONS={mount_options}",
            f"LATENCY_US={hardware.latency_ms * 1000}",
            "IOPS=20000",
        ]

    def control(self, verb: str, *variables: str) -> None:
        disk.run("env", *self.variables, *variables, CLOUD_DISK, verb, self.path)

    def mount(self, random: Random) -> None:
        survival_percent = random.choice([0, 0, 50, 50, 90, 100])
        self.control("up", f"SURVIVAL_PERCENT={survival_percent}", f"SEED={random.getrandbits(30)}")
        self.is_mounted = True

    def unmount(self) -> None:
        self.is_mounted = False
        self.control("down")

    def sync(self) -> None:
        disk.run("sync", "--file-system", self.path)


class Machine:
    """Each broker and each directory has its own volume, so that no sync helps another."""

    def __init__(self, root: Path, hardware: Hardware, config: dict[str, str], random: Random) -> None:
        self.hardware = hardware
        self.random = random
        self.was_full = False
        count = max(hardware.brokers, hardware.directories)
        self.volumes = [Volume(root / f"volume-{number}", hardware) for number in range(count)]
        self.data_dirs = [volume.path / "data" for volume in self.volumes]
        self.witnesses: set[Path] = set()
        checkpoint_interval_ms = random.choice([300, 60_000])
        self.broker = Broker(
            config={**CONFIG, "log.flush.offset.checkpoint.interval.ms": checkpoint_interval_ms, **config},
            arguments=["--brokers", str(hardware.brokers), "--object-storage", f"file://{root}/bucket"],
            data_dir=",".join(map(str, self.data_dirs[: hardware.directories])),
        )

    def install(self) -> None:
        """Mounts the empty volumes, and starts the process for the first time."""
        for volume, data_dir in zip(self.volumes, self.data_dirs):
            volume.mount(self.random)
            data_dir.mkdir()
        for number in range(1, self.hardware.brokers):
            (self.data_dirs[0] / f"broker.{number}").symlink_to(self.data_dirs[number])
        for volume in self.volumes:
            volume.sync()
        self.broker.start()
        self.witnesses = {witness_of(data_dir) for data_dir in self.data_dirs}

    def check_running(self) -> None:
        if self.broker.process and (status := self.broker.process.poll()) is not None:
            raise Violation(f"the broker exited with {status}")

    def control_broker(self, verb: str, number: int) -> None:
        """Stops or starts one of the process's brokers."""
        milena(verb, number, "--data-dir", self.data_dirs[0], program="milena-broker")

    def cut_power(self) -> None:
        """Leaves the process stopped, and the volumes mounted as after a reboot."""
        for volume in self.volumes:
            volume.control("freeze")
        # Clients go on for a moment, so that an acknowledgment that does not wait for the disk reaches the model.
        time.sleep(0.05)
        self._power_off()
        for volume, data_dir in zip(self.volumes, self.data_dirs):
            volume.mount(self.random)
            disk.change_boot_id(data_dir)

    def _power_off(self) -> None:
        mounted = [volume for volume in self.volumes if volume.is_mounted]
        process = self.broker.process
        # The process must not see the I/O errors, but it cannot exit until its requests have failed.
        if process:
            process.kill()
        for volume in mounted:
            volume.control("cut")
        if process:
            process.wait()
        for volume in mounted:
            volume.unmount()
        for witness in self.witnesses:
            witness.unlink(missing_ok=True)

    def log_size(self) -> int:
        return self.broker.log.stat().st_size

    def log_since(self, size: int) -> str:
        return self.broker.log.read_bytes()[size:].decode(errors="replace")

    def close(self) -> None:
        self._power_off()
        self.broker.close()


def witness_of(data_dir: Path) -> Path:
    """Returns the file in shared memory that has the directory's log end offsets. A reboot removes it."""
    (encoded,) = re.findall(r"directory\.id=(\S+)", (data_dir / "meta.properties").read_text())
    directory_id = uuid.UUID(bytes=base64.urlsafe_b64decode(f"{encoded}=="))
    return Path(f"/dev/shm/milena-witness-{directory_id}")
