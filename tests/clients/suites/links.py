"""TCP relays on loopback that stand for the network between nodes: they delay bytes, or drop those of established connections."""
import asyncio
import contextlib
import threading

import harness


class Links:
    """The relays of one cluster. `round_trip` is in seconds, and can change at any time."""

    def __init__(self) -> None:
        self.round_trip = 0.0
        # For each port, how often its machine was lost.
        self.losses: dict[int, int] = {}
        self.loop = asyncio.new_event_loop()
        # The event loop holds its tasks and servers only weakly.
        self.kept: list[object] = []
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def relay(self, port: int) -> str:
        """Return an address that leads to `port`."""
        self.losses[port] = 0
        own = harness.free_port()
        server = asyncio.start_server(lambda *streams: self.serve(port, *streams), "127.0.0.1", own)
        self.kept.append(asyncio.run_coroutine_threadsafe(server, self.loop).result())
        return f"127.0.0.1:{own}"

    def lose_machine(self, *ports: int) -> None:
        """From now on, the open connections to these ports carry nothing and never close. New ones work."""
        for port in ports:
            self.losses[port] += 1

    async def serve(self, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.kept.append(asyncio.current_task())
        losses = self.losses[port]
        # This stands for the TCP handshake.
        await asyncio.sleep(self.round_trip)
        try:
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
        except OSError:
            writer.close()
            return
        self.kept += [writer, far_writer]
        await asyncio.gather(self.copy(port, losses, reader, far_writer), self.copy(port, losses, far_reader, writer))

    async def copy(self, port: int, losses: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        def deliver(data: bytes) -> None:
            if self.losses[port] != losses or writer.is_closing():
                return
            if data:
                writer.write(data)
            else:
                writer.close()
        due = 0.0
        while True:
            data = b""
            with contextlib.suppress(OSError):
                data = await reader.read(1 << 16)
            # Timers with equal times can run in any order.
            due = max(due + 1e-6, self.loop.time() + self.round_trip / 2)
            self.loop.call_at(due, deliver, data)
            if not data:
                return
