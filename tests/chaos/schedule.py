"""Derives a seed's features and rounds. Each step is the function of that name in faults.py or actions.py."""

import random
from typing import NamedTuple

# The probability of each feature.
FEATURES = {
    "transactions": 0.6,
    "share": 0.4,
    "compaction": 0.5,
    "retention": 0.6,
    "tiering": 0.8,
    "transport": 0.25,
    "mirror": 0.5,
    "acls": 0.4,
    "quotas": 0.3,
    "schemas": 0.4,
    "flush": 0.25,
    "scrub": 0.4,
    "upgrade": 0.15,
    # The cluster has only the configs of the production example.
    "defaults": 0.25,
    "strict": 0.4,
    "cloud": 0.3,
    "own_ca": 0.5,
    # Enough partitions for several KafkaPartitions resources.
    "wide": 0.4,
    "streams": 0.6,
    # The Java clients use the group protocols of KIP-848 and KIP-1071.
    "new_protocols": 0.5,
    # The mirror's source is Apache Kafka instead of a second KafkaCluster.
    "kafka_source": 0.6,
    # All nodes are in one zone, so every write is synced.
    "one_zone": 0.4,
    # Tiered topics keep 2 hours on disk, so new replicas skip history.
    "local_history": 0.3,
}


class Kind(NamedTuple):
    """The constraints on a step. Each string is a list of words."""

    # The seed has all of these features, and none of those.
    needs: str = ""
    excludes: str = ""
    # No two steps of a round share a claim. "broker" is the step's broker, and "brokers" is all of them.
    claims: str = ""
    # Whether the step must start on a healthy cluster.
    first: bool = False
    # Clients must make progress while the steps of a round add up to at most 1 failure. A broker counts as 1, and so
    # does the control plane, or a change that needs either. A step that may stop clients by itself counts as 2.
    failures: int = 1


# The claim "data" keeps a round within the documented guarantees: only one of its steps destroys data.
FAULTS = {
    "kill": Kind(claims="broker"),
    "pause": Kind(claims="broker"),
    "delete_pod": Kind(claims="broker"),
    "stop_node": Kind(claims="broker node"),
    "lose_zone": Kind(claims="broker node"),
    "drain_nodes": Kind(claims="node"),
    "kill_operator": Kind(failures=0),
    "pause_operator": Kind(),
    # A broker with a wrong clock rejects certificates.
    "jump_clock": Kind(claims="broker", failures=2),
    "cut_from_brokers": Kind(claims="peers"),
    "cut_one_way": Kind(claims="peers"),
    "cut_from_operator": Kind(),
    "cut_from_api_server": Kind(),
    "cut_from_everything": Kind(),
    "fill_disk": Kind(claims="broker soft-deletion"),
    "slow_disk": Kind(claims="broker", failures=2),
    "stall_disk": Kind(needs="cloud", claims="broker"),
    "hang_disk": Kind(claims="broker"),
    "delay_disk": Kind(needs="cloud", claims="broker"),
    "cut_power_of_one": Kind(claims="broker data"),
    "cut_power_of_two": Kind(claims="brokers data", failures=2),
    "cut_power_of_all": Kind(claims="brokers data", failures=2),
    "lose_volume": Kind(claims="broker data", first=True),
    # A mirror's source would keep the records that these two lose. With default configs, restore points are too rare.
    "lose_isr_volumes": Kind(excludes="mirror", claims="brokers data", first=True, failures=2),
    "lose_all_volumes": Kind(
        needs="tiering", excludes="mirror defaults", claims="brokers data", first=True, failures=2
    ),
    "roll_back_replica": Kind(claims="broker data"),
    "damage_segment": Kind(claims="broker data"),
    "damage_file": Kind(claims="broker data"),
    "neighbor_hoards_producers": Kind(first=True, failures=0),
    "neighbor_reads_slowly": Kind(first=True, failures=0),
    "neighbor_floods": Kind(first=True, failures=0),
    "api_slow": Kind(first=True, failures=0),
    "api_lose_responses": Kind(),
    "api_delay_writes": Kind(),
    "api_freeze_watches": Kind(),
    "api_expire_watches": Kind(),
    "api_throttle": Kind(),
    "api_unready": Kind(first=True, failures=0),
    "api_outage": Kind(),
    "kill_operator_after_write": Kind(failures=0),
    "kill_source": Kind(needs="mirror", claims="source", failures=0),
    "pause_source": Kind(needs="mirror", claims="source", failures=0),
    "bucket_slow": Kind(needs="bucket", failures=0),
    "bucket_fail": Kind(needs="bucket", failures=0),
    "bucket_read_only": Kind(needs="bucket", failures=0),
    "bucket_lose_responses": Kind(needs="bucket", failures=0),
    "bucket_delete_objects": Kind(needs="tiering", first=True, failures=0),
}
ACTIONS = {
    "change_retention": Kind(needs="retention", claims="manifests", failures=0),
    "change_and_revert_config": Kind(claims="manifests", failures=0),
    "refuse_change": Kind(claims="manifests", failures=0),
    "restart_brokers": Kind(claims="manifests"),
    "scale": Kind(claims="manifests node data"),
    "scale_slowly": Kind(needs="local_history", claims="manifests node data", first=True),
    "reassign": Kind(claims="manifests", failures=0),
    "apply_force": Kind(claims="manifests", failures=0),
    "change_access": Kind(needs="acls", claims="manifests", failures=0),
    "rotate_password": Kind(claims="manifests"),
    "rotate_ca": Kind(needs="own_ca", claims="manifests", first=True, failures=0),
    "recreate_topic": Kind(claims="manifests", first=True, failures=0),
    "undelete_topic": Kind(claims="manifests soft-deletion", first=True, failures=0),
    "delete_owned_resource": Kind(failures=2),
    "recreate_cluster": Kind(claims="manifests data", first=True, failures=2),
    # The next two would also delete the mirror's source, which runs in the same namespace.
    "recreate_crds": Kind(excludes="milena_source", claims="manifests data", first=True, failures=2),
    "restore_like_velero": Kind(excludes="milena_source", claims="manifests data", first=True, failures=0),
    "restore_etcd": Kind(claims="manifests data", first=True, failures=0),
    "restore_to_point": Kind(needs="tiering", failures=0),
    "switch_mirror": Kind(needs="mirror", claims="manifests", failures=0),
    "switch_release": Kind(needs="upgrade", claims="manifests", first=True),
}
KINDS = FAULTS | ACTIONS
# The faults that keep one broker down until they heal.
BROKER_OUTAGES = ("pause", "stop_node", "lose_zone", "cut_from_everything", "cut_power_of_one")
# These faults are more frequent, because each has dozens of combinations of a file and its damage.
DAMAGE = ("damage_segment", "damage_file")
# The faults that strike again while the cluster recovers.
AFTERSHOCKS = ("kill", "pause", "kill_operator_after_write", "cut_from_brokers", "api_lose_responses")


class Step(NamedTuple):
    name: str
    broker: int
    # Seconds until the next step starts, or until the faults heal.
    seconds: int
    # Seed of the step's own choices.
    seed: int

    def choose(self, options):
        return random.Random(f"{self.seed} {len(options)}").choice(options)

    @property
    def claims(self):
        kind, brokers = KINDS[self.name], {"broker": [self.broker], "brokers": range(3)}
        words = [self.name, *kind.claims.split(), *["first"] * kind.first]
        return {claim for word in words for claim in brokers.get(word, [word])}


class Round(NamedTuple):
    steps: list[Step]
    aftershock: Step | None = None

    def __str__(self):
        return "+".join(step.name for step in self.steps) + (
            f", then {self.aftershock.name}" if self.aftershock else ""
        )


class Plan(NamedTuple):
    seed: int
    features: frozenset[str]
    rounds: list[Round]

    def __str__(self):
        return "\n  ".join([f"Seed {self.seed}: {' '.join(sorted(self.features))}", *map(str, self.rounds)])


def complete(features):
    """Adds the features that follow from others."""
    features = set(features)
    if "defaults" in features:
        features = features - {"flush", "scrub"} | {"local_history"}
    if "local_history" in features:
        features.add("tiering")
    if "one_zone" in features:
        features -= {"flush", "transport"}
    features.add("acks_one")
    if features & {"tiering", "transport"}:
        features.add("bucket")
    if "mirror" not in features:
        features.discard("kafka_source")
    elif "kafka_source" not in features:
        features.add("milena_source")
    return frozenset(features)


def syncs_every_write(features):
    """Returns whether no power cut may lose an acknowledged record."""
    return "flush" in features or "one_zone" in features


def is_possible(name, features):
    return features.issuperset(KINDS[name].needs.split()) and features.isdisjoint(KINDS[name].excludes.split())


def is_tolerated(names):
    """Returns whether the failure modes page promises that clients keep working during these steps."""
    return sum(KINDS[name].failures for name in names) <= 1


def new_step(rng, name):
    return Step(name, rng.randrange(3), rng.choice((0, 1, 3, 6, 12)), rng.randrange(1 << 32))


def new_round(rng, faults, actions):
    """Returns an action and its faults. A third of the rounds pair a failover with a harmless fault."""
    steps, names = [], [rng.choice(actions), *rng.choices(faults, k=rng.randint(1, 3))]
    if (harmless := sorted({name for name in faults if not KINDS[name].failures})) and rng.random() < 1 / 3:
        names[1:] = rng.choice(harmless), rng.choice(BROKER_OUTAGES)
    for name in names:
        step = new_step(rng, name)
        if all(step.claims.isdisjoint(other.claims) for other in steps):
            steps.append(step)
    rng.shuffle(steps)
    steps.sort(key=lambda step: not KINDS[step.name].first)
    return Round(steps, new_step(rng, rng.choice(AFTERSHOCKS)) if rng.random() < 0.4 else None)


def plan(seed, rounds, features=None, steps=None):
    """Returns a seed's plan. `features` and `steps` override its choices."""
    rng = random.Random(seed)
    chosen = [name for name, probability in FEATURES.items() if rng.random() < probability]
    features = complete(chosen if features is None else features)
    if steps:
        needed = {need for text in steps for name in text.split("+") for need in KINDS[name].needs.split()}
        given = [Round([new_step(rng, name) for name in text.split("+")]) for text in steps]
        return Plan(seed, complete(features | needed), given)

    def subset(kinds):
        """Picks half of the steps, so that they meet more often, and favors those that test the seed's features."""
        possible = [name for name in kinds if is_possible(name, features)]
        return rng.sample(possible, len(possible) // 2) + [name for name in possible if kinds[name].needs]

    faults, actions = subset(FAULTS), subset(ACTIONS)
    faults += [name for name in DAMAGE * 2 if is_possible(name, features)]
    # A cutover and an upgrade each get a round to do them and a round to undo them.
    switches = [[name] for name in ("switch_mirror", "switch_release") if is_possible(name, features)] * 2
    choices = rng.sample((switches + [actions] * rounds)[:rounds], rounds)
    return Plan(seed, features, [new_round(rng, faults, choice) for choice in choices])
