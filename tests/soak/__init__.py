"""Real clusters, broken on purpose for as long as one likes: ``python -m tests.soak --hours 8``.

How it works
============

A cluster of real nodes, each on a host of its own as far as one machine can pretend
(:mod:`.hosts`), lives for many *rounds*. In each round (:mod:`.rounds`) clients on every node read
and write fresh keys, one by one and in transactions (:mod:`.transactions`), and record what they
were told (:mod:`.clients`); some come by etcd's door (:mod:`.etcd`), and some have the client for
asyncio do it (:mod:`.programs`). Watchers follow these keys (:mod:`.watchers`): some read slowly,
some are cut off in the midst of a line and go on at another node. Holders, which are processes of
their own (:mod:`.holders`), take locks and write to a resource that checks their tokens
(:mod:`.resource`), and services register themselves with keys that end (:mod:`.services`).
Meanwhile three *lanes* of faults (:mod:`.faults`) go on beside each other: one strikes hosts, one
the network between them, and one the holders. At the end of a round everything is healed, and then

1. all nodes have to agree who leads and who is a member, and writes have to be answered again;
2. every request that may be sent again gets its answer;
3. every key is read, and all nodes have to have applied the same, with equal digests;
4. what all clients saw has to be linearizable, key by key (:mod:`tests.linearizability`);
5. every watcher has to have been told of each change that was made, in order, once, and of those
   of one revision together, as the writers' answers and all others have them (:mod:`.following`);
6. one order of all revisions has to explain what clients and watchers were told, on all keys
   together (:mod:`tests.linearizability.revisions`): half a transaction or a change that nobody
   made has none;
7. each key has to have been written as often as clients were told, no less and no more
   (:mod:`.accounts`);
8. no two holders may have had a lock at once, nor one token, whoever was stopped, killed or cut
   off, and the resource has to have taken what they wrote in the order of their turns
   (:mod:`.fencing`); each lock has to change hands again;
9. no key may have ended before its time, and each has to be gone soon after it;
10. no node has ended by itself without a reason, or holds too much memory or too many files.

Only after a disk was full may a watcher be told that the past is ``compacted``, and then all nodes
have to have forgotten it.

What goes wrong is kept: logs, histories, the faults with their times, and a page that shows what
contradicts what. ``test_faults.py`` is a slice of it, fault by fault.

``--profile heavy`` runs large values, large reads and bursts instead: see :mod:`.heavy`.
"""
