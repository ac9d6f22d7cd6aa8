"""The faults of the proxies for the API server and the bucket."""

import json
import time

from harness.proxies import Fault


def status(code, reason):
    return {
        "apiVersion": "v1",
        "kind": "Status",
        "metadata": {},
        "status": "Failure",
        "code": code,
        "reason": reason,
        "message": "injected",
    }


class Reject(Fault):
    def __init__(self, selects, code, body):
        super().__init__(selects)
        self.response = code, body.encode()

    def before(self, request):
        self.hits += 1
        return self.response


class Unready(Fault):
    """Ends watches and rejects new ones with 429, as a server without etcd does. Other requests may get 503."""

    def __init__(self, selects, only_watches):
        super().__init__(selects)
        self.only_watches = only_watches

    def before(self, request):
        if "watch=true" in request.path:
            return 429, json.dumps(status(429, "TooManyRequests")).encode()
        return None if self.only_watches else (503, json.dumps(status(503, "ServiceUnavailable")).encode())

    def on_event(self):
        raise ConnectionResetError


class Slow(Fault):
    def __init__(self, selects, seconds):
        super().__init__(selects)
        self.seconds = seconds

    def before(self, request):
        self.hits += 1
        self.healed.wait(self.seconds)


class Outage(Fault):
    def before(self, request):
        self.on_event()

    def on_event(self):
        self.hits += 1
        raise ConnectionResetError


class LoseResponses(Fault):
    """Applies every write, and drops 2 of 3 responses."""

    def after(self, request):
        if request.is_write:
            self.hits += 1
            if self.hits % 3:
                raise ConnectionResetError


class DelayWrites(Fault):
    """Applies every other write only after the fault has healed, when its sender may have moved on."""

    def before(self, request):
        if request.is_write:
            self.hits += 1
            if self.hits % 2:
                self.healed.wait()
                time.sleep(2)


class FreezeWatches(Fault):
    def on_event(self):
        self.hits += 1
        self.healed.wait()


class ExpireWatches(FreezeWatches):
    """Withholds events and then ends their watches, so that the client must list the resources again."""

    def on_event(self):
        super().on_event()
        return json.dumps({"type": "ERROR", "object": status(410, "Expired")}).encode() + b"\n"


class KillAfterWrite(Fault):
    """Kills the sender of the Nth write before it learns the outcome."""

    def __init__(self, selects, count, kill):
        super().__init__(selects)
        self.remaining, self.kill = count, kill

    def after(self, request):
        if request.is_write:
            self.remaining -= 1
            if self.remaining == 0:
                self.hits += 1
                self.kill(request.pod)
