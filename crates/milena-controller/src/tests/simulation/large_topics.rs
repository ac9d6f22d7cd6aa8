//! Elections do not wait for the placement of a large topic.

use super::cluster::Simulation;

/// Checks that a broker's failure is handled while topic `large` is being placed, and then finishes that.
fn fail_over_meanwhile(sim: &mut Simulation, broker: i32) {
    let world = &mut sim.world;
    let replicas = |world: &crate::tests::World| crate::tests::moves::replicas(world, "large");
    let before = replicas(world);
    assert!(world.controller.plan(world.now).chunks.is_empty() && world.controller.leads_any(broker));
    world.kill(broker);
    world.step();
    assert!(!world.controller.leads_any(broker) && world.is_planning());
    assert_eq!(replicas(world), before);
    sim.start(broker);
    sim.settle();
    assert_eq!(sim.world.reason("large"), "Ready");
    sim.assert_spread();
}

#[test]
fn election_waits_for_neither_a_new_topic_nor_a_new_replication_factor() {
    let mut sim = Simulation::new(100, "abc");
    sim.create("small", 100, 3, 0);
    sim.settle();
    sim.create("large", 1001, 2, 0);
    fail_over_meanwhile(&mut sim, 0);
    sim.world.change("large", |topic| topic.spec.replicas = Some(3));
    fail_over_meanwhile(&mut sim, 1);
    assert!(sim.states().all(|(_, state)| state.replicas.len() == 3));
}
