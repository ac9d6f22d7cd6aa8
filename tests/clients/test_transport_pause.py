"""A paused ingress. Each broker needs its own process for that, so the brokers run against an API server."""

import signal

from harness import messages, operated, wait, wire

pytestmark = operated.MARKS


def test_clients_of_a_paused_ingress_are_sent_elsewhere(tmp_path):
    with operated.running(tmp_path) as cluster:
        addresses = [f"{host}:{cluster.port}" for host in operated.HOSTS]

        def leaders():
            with messages.Client(addresses[0]) as client:
                (topic,) = client.call("Metadata", 9, Topics=[{"Name": "clicks"}])["Topics"]
            return {partition["PartitionIndex"]: partition["LeaderId"] for partition in topic["Partitions"]}

        def write(broker, partition):
            with wire.Connection(addresses[broker]) as connection:
                return connection.produce("clicks", partition, wire.batch([b"click"]))

        bucket = f"file://{tmp_path}/bucket"
        cluster.change("kc/demo", zones={"ranges": {"c": ["127.0.0.0/8"]}})
        for number, zone in enumerate("abc"):
            cluster.run_broker(number, MILENA_RACK=zone, MILENA_OBJECT_STORAGE=bucket)
            cluster.wait_for_health("Healthy: 3 brokers")
        cluster.apply("KafkaTopic", "clicks", cluster="demo", partitions=6, replicas=3)
        cluster.wait_for_health("Healthy: 3 brokers")
        partition, leader = wait.until(lambda: [pair for pair in leaders().items() if pair[1] in (0, 1)])[0]
        cluster.change("kt/clicks", config={"milena.replication.transport": "object-storage"})
        wait.until(lambda: leaders()[partition] == 2, "the ingress")
        assert write(2, partition) == (0, 0)

        # Without the operator, only the leader can notice the pause.
        cluster.plane.kill("operator")
        cluster.plane.processes["demo-2"].send_signal(signal.SIGSTOP)
        wait.until(lambda: leaders()[partition] == leader, "the true leader")
        assert write(leader, partition) == (0, 1)
