"""Workers, and the threads that run them during a round."""

import abc
import contextlib
import threading
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from random import Random

from . import admin
from .machine import Machine
from .model import Model, Topic
from .session import Canceled, Session


@dataclass
class Environment:
    """What the workers and the faults of a run share."""

    seed: int
    machine: Machine
    # Number of partitions of the topic `events`.
    partitions: int
    model: Model = field(default_factory=Model)
    canceled: threading.Event = field(default_factory=threading.Event)

    def new_session(self, name: str) -> Session:
        return Session(name, self.machine.broker.addresses, self.canceled)


class Worker(abc.ABC):
    """A client that repeats one step. Between its steps, the model has all its changes."""

    # The pauses after a step, in seconds.
    pauses: tuple[float, ...] = (0.001, 0.005, 0.03)

    def __init__(self, name: str, environment: Environment) -> None:
        self.name = name
        self.environment = environment
        self.model = environment.model
        self.session = environment.new_session(name)
        self.random = Random(f"{environment.seed} {name}")
        self.steps = 0

    @abc.abstractmethod
    def prepare(self) -> None:
        """Creates the worker's topics, before the first fault."""

    @abc.abstractmethod
    def step(self) -> None: ...

    def topic(self, name: str, partitions: int, config: dict[str, object] | None = None) -> Topic:
        """Returns a topic, and creates it unless another worker has."""
        if name not in self.model.topics:
            topic = Topic(name, partitions, config)
            admin.create_topic(self.session, topic)
            self.model.topics[name] = topic
        return self.model.topics[name]

    def events_topic(self) -> Topic:
        return self.topic("events", self.environment.partitions)


class Load:
    def __init__(self, environment: Environment, workers: list[Worker]) -> None:
        self.environment = environment
        self.workers = workers
        self.finishing = threading.Event()
        self.threads: list[Future[None]] = []

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Runs the workers, and lets each finish its step at the end."""
        self.finishing.clear()
        with ThreadPoolExecutor(len(self.workers)) as pool:
            self.threads = [pool.submit(self._repeat_steps, worker) for worker in self.workers]
            try:
                yield
            except Canceled:
                pass  # A worker has failed, and its thread has the reason.
            except BaseException:
                self.environment.canceled.set()
                raise
            finally:
                self.finishing.set()
        for thread in self.threads:
            thread.result()

    def _repeat_steps(self, worker: Worker) -> None:
        try:
            while not self.finishing.wait(worker.random.choice(worker.pauses)):
                worker.step()
                worker.steps += 1
        except Canceled:
            pass
        except BaseException:
            self.environment.canceled.set()
            raise

    def wait_for_progress(self) -> None:
        """Waits until each worker has begun and finished a step."""
        goals = {worker: worker.steps + 2 for worker in self.workers}
        # This needs no timeout, because a worker that is stuck times out by itself, and knows why.
        while any(worker.steps < goal for worker, goal in goals.items()):
            if self.environment.canceled.wait(0.02):
                raise Canceled
            self.environment.machine.check_running()
