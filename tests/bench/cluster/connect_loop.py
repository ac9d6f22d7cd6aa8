"""Connects to a broker every 20 ms until standard input closes: `connect_loop.py ADDRESS`.

Attempts can overlap. Finally prints the number of accepted and failed attempts, and the longest attempt in seconds.
"""
import asyncio
import sys
import time

PORT = 9092
PAUSE = 0.02
# Connection timeout in seconds.
PATIENCE = 20


async def try_connect(address):
    """Returns whether the connection was accepted, and how many seconds the attempt took."""
    begun = time.monotonic()
    try:
        async with asyncio.timeout(PATIENCE):
            _, writer = await asyncio.open_connection(address, PORT)
        writer.close()
        served = True
    except OSError:
        served = False
    return served, time.monotonic() - begun


async def main(address):
    ended = asyncio.get_running_loop().run_in_executor(None, sys.stdin.read)
    tasks = []
    while not ended.done():
        tasks.append(asyncio.create_task(try_connect(address)))
        await asyncio.sleep(PAUSE)
    results = await asyncio.gather(*tasks)
    served = sum(served for served, _ in results)
    print(served, len(results) - served, round(max(took for _, took in results), 2))


asyncio.run(main(*sys.argv[1:]))
