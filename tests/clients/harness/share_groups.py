"""Members and offsets of a share group, request by request."""

from . import messages, wait

# The coordinator is not ready, or is another broker.
PASSING = {14, 15, 16}


class ShareGroup:
    """One group, and a connection to its coordinator."""

    def __init__(self, queue, name=None):
        """The group of a `shares.Queue`, or another one in its cluster."""
        self.name, self.epochs = name or queue.name, {}
        self.client = messages.Client(queue.coordinator(self.name))
        self.describe()

    def ask(self, api, version, inside=None, **fields):
        """The answer, or the one element of its list `inside`, once the coordinator is ready."""

        def once():
            answer = self.client.call(api, version, **fields)
            answer = answer[inside][0] if inside else answer
            return answer["ErrorCode"] not in PASSING and answer

        return wait.until(once, api)

    def beat(self, member, epoch=None, topics=None, **more):
        """A heartbeat, in the member's last epoch unless one is named."""
        epoch = self.epochs.get(member, 0) if epoch is None else epoch
        fields = {"GroupId": self.name, "MemberId": member, "MemberEpoch": epoch, "SubscribedTopicNames": topics}
        answer = self.ask("ShareGroupHeartbeat", 1, **fields | more)
        if answer["ErrorCode"] == 0:
            self.epochs[member] = max(answer["MemberEpoch"], 0)
        return answer

    def join(self, member, topics, count):
        """Sends heartbeats until the member has so many partitions; returns the last answer."""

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

    def standing(self):
        """Start offset and lag by topic and partition."""
        return {
            (topic["TopicName"], one["PartitionIndex"]): (one["StartOffset"], one["Lag"])
            for topic in self.offsets()["Topics"]
            for one in topic["Partitions"]
        }

    def reset(self, **topics):
        """`orders={0: 7}` has partition 0 begin at offset 7."""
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
