"""``Client.items``: the logic and the blocking iterator. ``aio.items`` has the asyncio one."""
