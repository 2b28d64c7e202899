"""Forwards ports on loopback with a delay in each direction: relay.py MILLISECONDS FROM:TO..."""

import asyncio
import sys


async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay: float) -> None:
    loop = asyncio.get_running_loop()
    try:
        while data := await reader.read(1 << 20):
            loop.call_later(delay, writer.write, data)
    except OSError:
        pass
    loop.call_later(delay, writer.close)


async def serve(source: int, target: int, delay: float) -> None:
    async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            answers, requests = await asyncio.open_connection("127.0.0.1", target)
        except OSError:
            writer.close()
            return
        await asyncio.gather(forward(reader, requests, delay), forward(answers, writer, delay))

    await (await asyncio.start_server(connect, "127.0.0.1", source)).serve_forever()


async def main() -> None:
    delay = float(sys.argv[1]) / 1000
    pairs = (argument.split(":") for argument in sys.argv[2:])
    await asyncio.gather(*(serve(int(source), int(target), delay) for source, target in pairs))


if __name__ == "__main__":
    asyncio.run(main())
