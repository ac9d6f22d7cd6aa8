"""The Kafka clients. They run in processes of their own, with the DNS of a pod."""
