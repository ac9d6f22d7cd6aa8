"""Workers that consume records, or that change topics between their writes."""

from . import admin, consuming
from .load import Worker
from .model import Commit, Partition, Topic, Violation
from .producers import ROLLING, TIERED, Writer
from .session import Retry

MAX_ADDED_PARTITIONS = 60


def consume(worker: Worker, partition: Partition) -> None:
    """Reads on from the committed offset of the group that has the worker's name, and commits the new position."""
    commits = worker.model.offsets[worker.name]
    if partition in commits:
        consuming.check_committed(worker.session, worker.name, partition, commits[partition])
    fetched = consuming.fetch(worker.session, partition, commits.get(partition, Commit(0)).offset)
    for offset, record in fetched.records.items():
        partition.require(offset, record)
    if fetched.leader_epoch >= 0:
        commit = Commit(fetched.next_offset)
        consuming.commit_offset(worker.session, worker.name, partition, commit, fetched.leader_epoch)
        commits[partition] = commit


class Consumer(Worker):
    """Follows the ends of some logs. No fault may withdraw what it has read or committed."""

    def prepare(self) -> None:
        self.partitions = self.events_topic().partitions[:3]

    def step(self) -> None:
        consume(self, self.random.choice(self.partitions))


class PartitionAdder(Writer):
    """Adds partitions to a topic in which its group has committed offsets. The group must read them from offset 0."""

    pauses = (0.1, 0.4)

    def prepare(self) -> None:
        self.growing = self.topic(self.name, 1)
        self.init_producer_id()
        self.write(self.growing.partitions)

    def step(self) -> None:
        # The group reads a partition one step after it was added, so a fault can come in between.
        newest = self.growing.partitions[-1]
        commits = self.model.offsets[self.name]
        consume(self, newest)
        has_committed = commits.get(newest, Commit(0)).offset > 0
        if has_committed and len(self.growing.partitions) < MAX_ADDED_PARTITIONS:
            newest = admin.add_partition(self.session, self.growing)
            commits[newest] = Commit(0)
        self.write([newest])


class RecordDeleter(Writer):
    """Deletes records in topics that nobody else writes to, because a deletion can remove a producer's state."""

    # Long pauses, because the sync of the next write can also make a deletion durable.
    pauses = (0.005, 0.3)

    def prepare(self) -> None:
        local = self.topic(self.name, 2, ROLLING)
        tiered = self.topic(f"{self.name}-tiered", 1, TIERED)
        self.partitions = [*local.partitions, *tiered.partitions]
        self.init_producer_id()

    def step(self) -> None:
        partition = self.random.choice(self.partitions)
        self.write([partition])
        offset = self.random.randint(partition.log_start, max(partition.required))
        admin.delete_records(self.session, partition, offset)


class TopicRecreator(Writer):
    """Creates, fills, deletes and restores topics that all have the worker's name."""

    pauses = (0.01, 0.1)

    def prepare(self) -> None:
        self.deleted: list[Topic] = []

    def step(self) -> None:
        topic = self.model.topics.get(self.name)
        if topic and self.random.random() < 0.75:
            self.write(self.some_partitions(topic))
        elif topic:
            admin.delete_topic(self.session, topic)
            self.deleted.append(self.model.topics.pop(self.name))
            self.model.deleted_names.add(self.name)
        elif self.deleted and self.random.random() < 0.3:
            self.restore(self.deleted.pop(self.random.randrange(len(self.deleted))))
        else:
            self.topic(self.name, self.random.choice([1, 3, 8]))
            self.init_producer_id()

    def restore(self, topic: Topic) -> None:
        if admin.restore_topic(self.session, topic):
            self.model.topics[self.name] = topic
            self.init_producer_id()
        elif not self.environment.machine.was_full:
            raise Violation(f"the deleted topic {topic.id} is gone, although no disk needed its space")


class DirectoryMover(Worker):
    """Moves partitions between the directories of a single broker, without waiting for the result."""

    pauses = (0.2, 0.6)

    def prepare(self) -> None:
        self.partitions = self.events_topic().partitions

    def step(self) -> None:
        machine = self.environment.machine
        directory = self.random.choice(machine.data_dirs[: machine.hardware.directories])
        partition = self.random.choice(self.partitions)

        def attempt() -> None:
            connection = self.session.leader(partition)
            if error := connection.alter_replica_log_dirs(str(directory), partition.topic, partition.index):
                raise Retry(f"error {error}")

        self.session.retry(f"move {partition} to {directory}", attempt)
