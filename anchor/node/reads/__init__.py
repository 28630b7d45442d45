"""Large reads: responses that are produced in chunks, within a node-wide memory budget.

Theory of operation
===================

Every response is a function of the MVCC history at a fixed revision. Whatever a request holds in
memory is therefore only a cache, which can be dropped and read again.

1. A small response (``INLINE_BYTES``) is built at once and never waits.
2. A response that the state machine can read in one step holds its records under a budget in bytes.
3. A longer read takes one of a few scan slots, and with it a snapshot of the state. It keeps
   what it has encoded while spare memory is free, and reads the rest again as it is sent.
4. A request that finds its budget used up waits, holding nothing. Connections take turns. A request
   whose client has given up leaves the queue, or ends its scan.
5. While requests wait, a response whose client is slow or has stopped reading is suspended: it
   keeps only its position. If the client reads on, the response queues again and continues from
   the history. It fails only if its revision was compacted in the meantime, and it is not the
   get of a key that is still unchanged.

``queries.py`` has these reads, as ``store.reads``, and ``scanner.py`` gives them their slots and
snapshots. ``usage.py`` measures what takes the space.
"""
