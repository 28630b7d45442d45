"""The logic shared by the blocking and the asyncio client, written once as coroutines.

This package is internal. Start at ``operations/``, which has every API call. Each client passes
in how to connect and how to sleep.
"""
