"""Forwards ports on loopback with a delay in each direction: relay.py MILLISECONDS FROM:TO...

Each line of the standard input raises the delay to that many milliseconds. The relay ends with its input.
"""

import asyncio
import sys
from dataclasses import dataclass


@dataclass
class Relay:
    delay_ms: float

    async def listen(self, source: int, target: int) -> None:
        async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            try:
                answers, requests = await asyncio.open_connection("127.0.0.1", target)
            except OSError:
                writer.close()
                return
            await asyncio.gather(self.forward(reader, requests), self.forward(answers, writer))

        await asyncio.start_server(connect, "127.0.0.1", source)

    async def forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        loop = asyncio.get_running_loop()
        try:
            while data := await reader.read(1 << 20):
                loop.call_later(self.delay_ms / 1000, writer.write, data)
        except OSError:
            pass
        loop.call_later(self.delay_ms / 1000, writer.close)


async def main() -> None:
    relay = Relay(float(sys.argv[1]))
    for source, target in (argument.split(":") for argument in sys.argv[2:]):
        await relay.listen(int(source), int(target))
    while line := await asyncio.to_thread(sys.stdin.readline):
        # With a shorter delay, new bytes would overtake older ones.
        relay.delay_ms = max(relay.delay_ms, float(line))


if __name__ == "__main__":
    asyncio.run(main())
