"""etcd's v3 API on anchor's store: what it means, whichever door a request comes by.

``EtcdService(store, …)`` has all calls of the table in ``methods.py``; gRPC (``door``) and JSON
(``gateway``) look them up there, and all raise ``EtcdError`` and nothing else. Each call is a few
commands or reads of the node: there is no second store, and what comes by one door is seen through
all others.

=====================  =========================================================================
``service.py``         puts all calls together, from the parts
``methods.py``           their names and messages; ``errors.py``: how they fail
``store.py``           what they need of a node; ``error_mapping.py``: what etcd says where it refuses
``context.py``          what the parts share: the header of answers, and that revisions are counted
``services/kv.py``            reads, writes, transactions, compaction
``services/callback_path.py``     reads and writes of one key, for many at a time
``services/range.py``          chooses what a range answers; ``services/txn_request.py``: reads what is asked for
``services/txn_response.py``         what a transaction did, told from the history
``responses/large.py`` produces large responses in chunks (``responses/chunked.py``)
``responses/key_values.py``      encodes stored records as ``KeyValue`` messages
``responses/sorting.py``         sorts a range in bounded memory
``responses/prev_kv.py``        reads previous values for ``prev_kv``
``services/txn_limits.py``      counts the operations of a transaction before it is parsed
``services/lease.py``          leases, which are sessions
``watch/service.py``        streams of watches; ``watch/watcher.py``: one of them
``watch/events.py``          changes as their events; ``watch/fragments.py``: many, in several answers
``watch/sending.py``   sends shared event payloads to one client
``services/cluster.py``         who the members are, and how this one does
``services/auth.py``           users and roles, where callers are judged
``require_leader.py``      calls that would rather fail than stay without a leader
=====================  =========================================================================

Where it differs from etcd
==========================

- A range of more keys than one command may delete is deleted in parts, each with a revision.
- In one transaction no key is put and deleted. etcd says so too, but overlooks it if the deletion
  has no end, or stands in a later nested transaction.
- Of several reasons to refuse a request another one may be told.
- With a limit and a sort target but no order, keys are sorted before they are cut, not after.
- What was never compacted can be compacted at 2 at first.
- A watch that begins with a negative revision is refused, as by later versions. While one waits
  for a revision that is yet to come, its stream is told no progress.
- With events of the past comes the revision of the last of them, not that of the store.
- What was changed at the oldest revision may have had to make room: then a watch that begins there
  is cancelled, and told to begin with the next.
"""
