# Alerts for Prometheus, with the rules in the order in which to look at them. The chart has them as a PrometheusRule with
# `monitoring.alerts.enabled=true`. What the metrics mean: docs/operations.md.
# `kafka_cluster` names the KafkaCluster. Sums keep `cluster`, whatever it names, for the routes of Alertmanager.
groups:
  - name: milena
    rules:
      - alert: MilenaPartitionsOffline
        expr: sum by (cluster, namespace, kafka_cluster) (milena_operator_offline_partitions) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.kafka_cluster }} have no leader"
          description: "Nobody can write to them or read them. kubectl get kafkatopics shows which, and its conditions why."
      - alert: MilenaPossibleLoss
        expr: increase(milena_operator_leader_elections_total{reason=~"PossibleLoss|UncleanElection"}[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Partitions are led by a replica that may lack acknowledged records"
          description: "The Events of the KafkaTopics say which: kubectl get events -A | grep -e PossibleLoss -e UncleanElection."
      - alert: MilenaOperatorGone
        expr: absent(milena_operator_leader == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No operator works"
          description: "Brokers go on serving, but nobody replaces one that fails: kubectl -n milena-system get pods."
      - alert: MilenaUnderMinIsr
        expr: sum by (cluster, namespace, kafka_cluster) (milena_under_min_isr_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions refuse acks=all: too few replicas are in sync"
          description: "Bring the brokers back that are away: kubectl get pods -l milena.dev/cluster."
      - alert: MilenaUnderReplicated
        expr: sum by (cluster, namespace, kafka_cluster) (milena_operator_under_replicated_partitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.kafka_cluster }} lack an in-sync replica"
          description: "Nobody notices yet. A broker is away, or does not keep up: see milena_replication_lag_records."
      - alert: MilenaRestoring
        expr: >-
          sum by (cluster, namespace, kafka_cluster) (milena_operator_restoring_partitions) > 0
          or sum by (cluster, namespace, kafka_cluster) (milena_older_states) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions wait for their newest state: etcd was restored from a backup"
          description: "The condition Restored says which broker is waited for: kubectl get kafkacluster -o yaml."
      - alert: MilenaIsrFlaps
        expr: increase(milena_isr_shrinks_total[15m]) > 100 and increase(milena_isr_expands_total[15m]) > 100
        labels: {severity: warning}
        annotations:
          summary: "Replicas fall out of sync and come back"
          description: "A disk or a network that is too slow now and then."
      - alert: MilenaDiskFull
        expr: milena_full_log_directories > 0
        labels: {severity: critical}
        annotations:
          summary: "A disk has nothing left but its reserve"
          description: "The broker has handed its leadership over. Make room: a larger volume, or shorter retention."
      - alert: MilenaBucketFails
        expr: milena_bucket_failing > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A broker's bucket fails or is far behind: disks keep what it lacks"
          description: "The condition ObjectStorage says why, how far it is behind and when disks are full: kubectl describe kafkacluster."
      - alert: MilenaBucketFillsDisk
        expr: milena_bucket_disk_full_seconds < 12 * 3600
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "A disk is full in {{ $value | humanizeDuration }} unless the bucket takes records again"
          description: "The condition ObjectStorage says why it does not. A larger volume buys time."
      - alert: MilenaDiskFailed
        expr: milena_offline_log_directories > 0 or milena_failed_replicas > 0 or milena_damaged_replicas > 0
        labels: {severity: critical}
        annotations:
          summary: "A broker cannot use a part of its data"
          description: "Its log says what failed, and what to do."
      - alert: MilenaRecordsSetAside
        expr: milena_set_aside_bytes > 0
        labels: {severity: warning}
        annotations:
          summary: "A broker has cut what it could not read from the end of a log"
          description: "It is kept beside the log for a week. The broker's log names the files, and what was wrong."
      - alert: MilenaClockAhead
        expr: milena_clock_ahead_seconds > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of a broker's node is far ahead of the API server's"
          description: "Retention goes by the API server's meanwhile; tokens and certificates do not. Set the node's clock."
      - alert: MilenaListenerRefused
        expr: milena_refused_listeners > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A broker does not serve a listener as its KafkaCluster asks"
          description: "What was there before stays. The broker's log and the conditions of the KafkaCluster say why."
      - alert: MilenaMirrorStopped
        expr: sum by (cluster, namespace, kafka_cluster, mirror) (milena_mirror_stopped_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of the mirror {{ $labels.mirror }} cannot follow their source"
          description: "Its conditions say what happened, and what to do: milena mirror describe."
      - alert: MilenaMirrorBehind
        expr: max by (cluster, namespace, kafka_cluster, mirror) (milena_mirror_lag_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The mirror {{ $labels.mirror }} is {{ $value }} s behind its source"
          description: "It is new, its source is away, or it does not keep up. milena mirror describe shows the topics, and why."
