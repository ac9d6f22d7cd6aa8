"""What a client would know after the responses so far. The generator draws valid values from it."""

from collections import defaultdict
from dataclasses import dataclass, field

from session import values

REBALANCE_IN_PROGRESS, MEMBER_ID_REQUIRED = 27, 79


@dataclass
class Producer:
    id: str | int = -1
    epoch: int = -1
    sequences: dict = field(default_factory=lambda: defaultdict(int))


@dataclass
class Member:
    id: str = ""
    epoch: str | int = 0
    assignment: list | str = field(default_factory=list)
    share_session_epoch: int = 0
    acquired: list = field(default_factory=list)
    # The request that the classic protocol expects next, and whether the last one is still waiting for its response.
    next_api: str | None = "JoinGroup"
    is_blocked: bool = False


class State:
    def __init__(self):
        self.end_offsets = defaultdict(int)
        self.producers = defaultdict(Producer)
        self.members = defaultdict(Member)
        self.fetch_session = (0, 0)
        self.state_epochs = defaultdict(list)

    def observe(self, number, request, response):
        api, producer, member = request.api, request.producer, request.member
        error = response.get("ErrorCode")
        if api in ("JoinGroup", "SyncGroup"):
            self._observe_rebalance(request, response)
        elif error == REBALANCE_IN_PROGRESS:
            member.next_api = "JoinGroup"
        elif api == "Produce":
            self._observe_produce(request, response)
        elif api == "Fetch":
            session = response.get("SessionId", 0)
            self.fetch_session = (session, request.fields["SessionEpoch"] % 1000 + 1 if session else 0)
        elif api in ("InitProducerId", "EndTxn") and error == 0 and "ProducerId" in response:
            if (producer.id, producer.epoch) != (response["ProducerId"], response["ProducerEpoch"]):
                producer.sequences.clear()
            producer.id, producer.epoch = response["ProducerId"], response["ProducerEpoch"]
        elif api == "LeaveGroup" and set(values(response, "ErrorCode")) == {0}:
            if request.fields.get("Members", True):
                member.id, member.epoch, member.next_api = "", 0, "JoinGroup"
        elif api.endswith("GroupHeartbeat") and error == 0:
            member.id = response["MemberId"] or member.id
            member.epoch = 0 if response["MemberEpoch"] in (-1, -2) else response["MemberEpoch"]
            if member.epoch == 0:
                member.assignment, member.acquired = [], []
            elif response.get("Assignment"):
                member.assignment = response["Assignment"]["TopicPartitions"]
            elif response.get("ActiveTasks") is not None:
                member.assignment = f"tasks:{number}"
        elif api in ("ShareFetch", "ShareAcknowledge"):
            member.share_session_epoch = request.fields["ShareSessionEpoch"] + 1 if error == 0 else 0
            member.acquired = next(filter(None, values(response, "AcquiredRecords")), member.acquired)

    def _observe_rebalance(self, request, response):
        member, error = request.member, response.get("ErrorCode")
        member.is_blocked = "Blocked" in response
        member.next_api = "JoinGroup" if error else None
        if request.api == "JoinGroup" and error in (0, MEMBER_ID_REQUIRED):
            member.id, member.epoch = response["MemberId"], response["GenerationId"]
            member.next_api = "JoinGroup" if error else "SyncGroup"

    def _observe_produce(self, request, response):
        for topic in response.get("Responses", []):
            for result in topic["PartitionResponses"]:
                partition = topic.get("Name", topic.get("TopicId")).removeprefix("id:"), result["Index"]
                if result["ErrorCode"] == 0 and (batch := request.batches.get(partition)):
                    self.end_offsets[partition] = result["BaseOffset"] + batch["Count"]
                    request.producer.sequences[partition] = batch["Sequence"] + batch["Count"]
