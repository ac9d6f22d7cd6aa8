"""Derives a seed's features and rounds. Each step is the function of that name in faults.py or actions.py."""

import random
from typing import NamedTuple

# The probability of each feature.
FEATURES = {
    "transactions": 0.6,
    "share": 0.4,
    "compaction": 0.5,
    "retention": 0.6,
    "tiering": 0.6,
    "transport": 0.25,
    "mirror": 0.25,
    "acls": 0.4,
    "quotas": 0.3,
    "schemas": 0.4,
    "flush": 0.5,
    "scrub": 0.4,
    "upgrade": 0.15,
}


class Kind(NamedTuple):
    """The constraints on a step. Each field but the last is a list of words."""

    # The seed has all of these features, and none of those.
    needs: str = ""
    excludes: str = ""
    # No two steps of a round share a claim. "broker" is the step's broker, and "brokers" is all of them.
    claims: str = ""
    # Whether the step must start on a healthy cluster.
    first: bool = False


# The claim "data" keeps a round within the documented guarantees: only one of its steps destroys data.
# The previous release has known faults, so the steps that expose them exclude "upgrade".
FAULTS = {
    "kill": Kind(claims="broker"),
    "pause": Kind(claims="broker"),
    "delete_pod": Kind(claims="broker"),
    "stop_node": Kind(claims="broker node"),
    "kill_operator": Kind(),
    "jump_clock": Kind(claims="broker"),
    "cut_from_brokers": Kind(claims="peers"),
    "cut_one_way": Kind(claims="peers"),
    "cut_from_operator": Kind(),
    "cut_from_api_server": Kind(),
    "cut_from_everything": Kind(),
    "fill_disk": Kind(claims="broker soft-deletion"),
    "slow_disk": Kind(claims="broker"),
    "cut_power_of_one": Kind(claims="broker data"),
    "cut_power_of_two": Kind(needs="outages", claims="brokers data"),
    "cut_power_of_all": Kind(needs="outages", claims="brokers data"),
    "lose_volume": Kind(claims="broker data", first=True),
    "roll_back_replica": Kind(claims="broker data"),
    "damage_replica": Kind(needs="scrub", claims="broker data"),
    "api_lose_responses": Kind(),
    "api_delay_writes": Kind(),
    "api_freeze_watches": Kind(),
    "api_expire_watches": Kind(),
    "api_throttle": Kind(),
    "api_outage": Kind(),
    "kill_operator_after_write": Kind(),
    "bucket_slow": Kind(needs="bucket"),
    "bucket_fail": Kind(needs="bucket"),
    "bucket_read_only": Kind(needs="bucket"),
    "bucket_lose_responses": Kind(needs="bucket"),
    "bucket_delete_objects": Kind(needs="tiering", excludes="upgrade", first=True),
}
ACTIONS = {
    "change_retention": Kind(needs="retention", claims="manifests"),
    "change_and_revert_config": Kind(claims="manifests"),
    "restart_brokers": Kind(claims="manifests"),
    "scale": Kind(claims="manifests node data"),
    "reassign": Kind(claims="manifests"),
    "apply_force": Kind(claims="manifests"),
    "change_access": Kind(needs="acls", claims="manifests"),
    "recreate_topic": Kind(claims="manifests", first=True),
    "undelete_topic": Kind(claims="manifests soft-deletion", first=True),
    "delete_owned_resource": Kind(),
    "recreate_cluster": Kind(claims="manifests data", first=True),
    "recreate_crds": Kind(excludes="mirror", claims="manifests data", first=True),
    "restore_etcd": Kind(excludes="upgrade", claims="manifests data", first=True),
    "restore_like_velero": Kind(excludes="upgrade mirror", claims="manifests data", first=True),
    "restore_to_point": Kind(needs="tiering", excludes="upgrade"),
    "switch_mirror": Kind(needs="mirror", claims="manifests"),
    "switch_release": Kind(needs="upgrade", claims="manifests", first=True),
}
KINDS = FAULTS | ACTIONS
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
    if "upgrade" in features:
        features.discard("scrub")
    if features & {"tiering", "transport"}:
        features.add("bucket")
    # As in Kafka, losing unsynced records can leave a transaction open permanently.
    if "flush" in features or "transactions" not in features:
        features.add("outages")
    return frozenset(features)


def is_possible(name, features):
    return features.issuperset(KINDS[name].needs.split()) and features.isdisjoint(KINDS[name].excludes.split())


def new_step(rng, name):
    return Step(name, rng.randrange(3), rng.choice((0, 1, 3, 6, 12)), rng.randrange(1 << 32))


def new_round(rng, faults, actions):
    steps = []
    for name in [rng.choice(actions), *rng.choices(faults, k=rng.randint(1, 3))]:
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
    # A cutover and an upgrade each get a round to do them and a round to undo them.
    switches = [[name] for name in ("switch_mirror", "switch_release") if is_possible(name, features)] * 2
    choices = rng.sample((switches + [actions] * rounds)[:rounds], rounds)
    return Plan(seed, features, [new_round(rng, faults, choice) for choice in choices])
