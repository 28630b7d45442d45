"""The command loop of the drivers that are written in Python."""

import asyncio
import sys
from base64 import b64decode, b64encode
from contextlib import AsyncExitStack
from functools import partial

CANCELLED = 1


async def serve(connect, call):
    """Run the commands. ``call`` returns a status code, and the response or the error's text."""
    calls = {}
    async with AsyncExitStack() as stack:
        while line := await asyncio.to_thread(sys.stdin.readline):
            command, *arguments = line.rstrip().split(" ")
            for argument in arguments:
                if command == "connect":
                    await stack.aclose()
                    connection = await stack.enter_async_context(connect(argument))
                elif command == "start":
                    number, path, request = argument.split(",")
                    calls[number] = asyncio.create_task(call(connection, path, b64decode(request)))
                    calls[number].add_done_callback(partial(_report, calls, number))
                elif argument in calls:
                    calls[argument].cancel()


def _report(calls, number, task):
    del calls[number]
    code, result = (CANCELLED, b"") if task.cancelled() else task.result()
    print(number, code, b64encode(result).decode(), flush=True)
