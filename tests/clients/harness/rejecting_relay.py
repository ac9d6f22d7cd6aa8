"""A TLS relay on loopback that can reject watches, as an API server does while etcd has no quorum."""

import asyncio
import contextlib
import ssl
import threading
from collections import Counter

from . import wait


class RejectingRelay:
    """Listens on `port`. While `status` is set, it rejects watches, and `rejections` counts them by path."""

    def __init__(self, plane):
        self.plane, self.port = plane, wait.free_ports()
        self.status, self.rejections = None, Counter()
        self.closed = threading.Event()
        self.thread = threading.Thread(target=lambda: asyncio.run(self._serve()))
        self.thread.start()

    def close(self):
        self.closed.set()
        self.thread.join()

    async def _serve(self):
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.plane.root / "certs/apiserver.crt", self.plane.root / "certs/apiserver.key")
        with contextlib.closing(await asyncio.start_server(self._relay, "127.0.0.1", self.port, ssl=tls)):
            await asyncio.to_thread(self.closed.wait)

    async def _relay(self, from_client, to_client):
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        with contextlib.suppress(asyncio.CancelledError):
            from_server, to_server = await asyncio.open_connection("127.0.0.1", self.plane.port, ssl=tls)
            await asyncio.gather(self._copy(from_client, to_server, to_client), self._copy(from_server, to_client))

    async def _copy(self, reader, writer, to_client=None):
        with contextlib.suppress(OSError), contextlib.closing(writer):
            while data := await reader.read(1 << 16):
                line, status = data.partition(b"\r\n")[0], self.status
                if to_client and status and b"watch=true" in line:
                    self.rejections[line.split()[1].partition(b"?")[0].decode()] += 1
                    to_client.write(b"HTTP/1.1 %d -\r\nRetry-After: 1\r\nContent-Length: 0\r\n\r\n" % status)
                else:
                    writer.write(data)
