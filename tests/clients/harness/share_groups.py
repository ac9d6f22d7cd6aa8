"""Manages the members and offsets of a share group with raw protocol requests."""

from . import messages, wait

# Retriable errors: the coordinator is not ready or has moved.
RETRIABLE = {14, 15, 16}


class ShareGroup:
    """A share group, and a connection to its coordinator."""

    def __init__(self, queue, name=None):
        """Connects to the coordinator of the share group `name`, by default the group of `queue` (a `shares.Queue`)."""
        self.name, self.epochs = name or queue.name, {}
        self.client = messages.Client(queue.coordinator(self.name))
        self.describe()

    def ask(self, api, version, inside=None, **fields):
        """Retries a request until the coordinator is ready. Returns the response, or `response[inside][0]`."""

        def once():
            answer = self.client.call(api, version, **fields)
            answer = answer[inside][0] if inside else answer
            return answer["ErrorCode"] not in RETRIABLE and answer

        return wait.until(once, api)

    def beat(self, member, epoch=None, topics=None, **more):
        """Sends a heartbeat, by default with the member's last epoch."""
        epoch = self.epochs.get(member, 0) if epoch is None else epoch
        fields = {"GroupId": self.name, "MemberId": member, "MemberEpoch": epoch, "SubscribedTopicNames": topics}
        answer = self.ask("ShareGroupHeartbeat", 1, **fields | more)
        if answer["ErrorCode"] == 0:
            self.epochs[member] = max(answer["MemberEpoch"], 0)
        return answer

    def join(self, member, topics, count):
        """Sends heartbeats until the member has `count` partitions, and returns the last response."""

        def has_them():
            answer = self.beat(member, topics=topics)
            assert answer["ErrorCode"] == 0, answer
            assigned = answer["Assignment"]["TopicPartitions"]
            return sum(len(topic["Partitions"]) for topic in assigned) == count and answer

        return wait.until(has_them, f"{count} partitions for {member}")

    def describe(self):
        return self.ask("ShareGroupDescribe", 1, "Groups", GroupIds=[self.name], IncludeAuthorizedOperations=True)

    def offsets(self, topics=None, version=1):
        topics = topics and [{"TopicName": name, "Partitions": partitions} for name, partitions in topics.items()]
        asked = {"GroupId": self.name, "Topics": topics}
        return self.ask("DescribeShareGroupOffsets", version, "Groups", Groups=[asked])

    def offsets_and_lag(self):
        """Returns the start offset and lag by topic and partition."""
        return {
            (topic["TopicName"], one["PartitionIndex"]): (one["StartOffset"], one["Lag"])
            for topic in self.offsets()["Topics"]
            for one in topic["Partitions"]
        }

    def reset(self, **topics):
        """Resets start offsets. For example, `orders={0: 7}` sets partition 0 to offset 7."""
        asked = [
            {"TopicName": name, "Partitions": [{"PartitionIndex": at, "StartOffset": to} for at, to in offsets.items()]}
            for name, offsets in topics.items()
        ]
        return self.ask("AlterShareGroupOffsets", 0, GroupId=self.name, Topics=asked)

    def delete_offsets(self, *topics):
        asked = [{"TopicName": name} for name in topics]
        return self.ask("DeleteShareGroupOffsets", 0, GroupId=self.name, Topics=asked)

    def delete(self):
        return self.ask("DeleteGroups", 2, "Results", GroupsNames=[self.name])
