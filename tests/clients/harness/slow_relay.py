"""A TCP relay on loopback that delays everything that the server sends."""

import asyncio
import contextlib
import threading

from . import wait


class SlowRelay:
    """Listens on `port`. Set `delay` to the delay in seconds."""

    def __init__(self, server_port):
        self.server_port, self.port, self.delay = server_port, wait.free_ports(), 0
        self.closed = threading.Event()
        self.thread = threading.Thread(target=lambda: asyncio.run(self._serve()))
        self.thread.start()

    def close(self):
        self.closed.set()
        self.thread.join()

    async def _serve(self):
        with contextlib.closing(await asyncio.start_server(self._relay, "127.0.0.1", self.port)):
            await asyncio.to_thread(self.closed.wait)

    async def _relay(self, from_client, to_client):
        with contextlib.suppress(asyncio.CancelledError):
            from_server, to_server = await asyncio.open_connection("127.0.0.1", self.server_port)
            await asyncio.gather(self._copy(from_client, to_server, False), self._copy(from_server, to_client, True))

    async def _copy(self, reader, writer, is_delayed):
        loop = asyncio.get_running_loop()
        with contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                # TLS handshakes, whose first record has type 22, do not wait in the API server's queues.
                delay = self.delay if is_delayed and data[0] != 22 else 0
                loop.call_later(delay, lambda data=data: writer.is_closing() or writer.write(data))
        loop.call_later(self.delay, writer.close)
