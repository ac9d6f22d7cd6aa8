"""Schedules are repeatable, reach every step, and stay within the documented guarantees."""

import itertools

import schedule

PLANS = [schedule.plan(seed, 6) for seed in range(200)]


def test_seed_repeats_its_plan():
    assert all(schedule.plan(plan.seed, 6) == plan for plan in PLANS)


def test_seeds_reach_every_step():
    assert {step.name for plan in PLANS for steps, _ in plan.rounds for step in steps} == set(schedule.KINDS)


def test_rounds_obey_the_constraints_of_their_steps():
    for plan in PLANS:
        for steps, _ in plan.rounds:
            assert all(schedule.is_possible(step.name, plan.features) for step in steps)
            assert all(one.claims.isdisjoint(other.claims) for one, other in itertools.combinations(steps, 2))
            assert not any(schedule.KINDS[step.name].first for step in steps[1:])


def test_bystanders_meet_every_tolerated_step():
    rounds = [[step.name for step in steps] for plan in PLANS for steps, _ in plan.rounds]
    probed = {name for names in rounds if schedule.is_tolerated(names) for name in names}
    assert probed == {name for name in schedule.KINDS if schedule.is_tolerated([name])}


def test_power_fails_under_unsynced_transactions():
    plans = [plan for plan in PLANS if "transactions" in plan.features]
    plans = [plan for plan in plans if not schedule.syncs_every_write(plan.features)]
    assert "cut_power_of_all" in {step.name for plan in plans for steps, _ in plan.rounds for step in steps}


def test_power_fails_under_the_default_acks_mode_in_one_zone_and_in_three():
    plans = [plan for plan in PLANS if "flush" not in plan.features]
    for is_one_zone in (True, False):
        chosen = [plan for plan in plans if ("one_zone" in plan.features) == is_one_zone]
        assert all(schedule.syncs_every_write(plan.features) == is_one_zone for plan in chosen)
        names = {step.name for plan in chosen for steps, _ in plan.rounds for step in steps}
        assert names >= {"cut_power_of_one", "cut_power_of_two", "cut_power_of_all"}
