"""The logic shared by the blocking and the asyncio client, written once as coroutines.

This package is internal. Each client passes in how to connect and how to sleep.

========================  =============================================================
``operations.py``         every API call
``retry.py``              retries and failover under one deadline
``responses.py``          classifies a response as a result, an error or retryable
``idempotent_writes.py``  makes writes safe to retry, with sessions or idempotency keys
``watch_resume.py``       resumes a watch without gaps or duplicates
``lock_protocol.py``      the lock queue; ``elections.py`` observes its holder
``members.py``            builds the member list from a node's status
``credentials.py``        TLS settings and tokens
``resolver.py``           name resolution with a deadline
``fork_safety.py``        resets locks and connections in a forked child
========================  =============================================================
"""
