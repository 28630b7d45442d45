"""A witness: a small record outside the cluster that breaks ties between halves of the voters.

The idea is that of Extended Raft (https://github.com/joshuazh-x/extended-raft-paper). This variant
needs no subterms and no log entries, and covers reads, leases and membership changes.
``tests/tla/Witness.tla`` specifies it, and TLC shows that each rule below is needed.

Theory of operation
===================

In a voter set of even size, the witness counts as one more voter. It stores no entries and runs no
code: a member reads the record, applies the rules on its behalf, and writes the result with a
compare-and-swap. While a majority of the voters is healthy, nothing waits for it.

A voter promises not to elect a candidate that lacks what it has acknowledged. The witness makes
that promise for future entries too, so that it has to be written only once:

1. A leader with only half of the voters records them as the **holders**, unless the record has a
   later term. The write raises the record's term to the leader's.
2. Once the swap is confirmed, and only in that term, an entry that **all** holders have counts as
   acknowledged by the witness. The cluster is degraded.
3. The witness grants one vote per term. While there are holders, one of them must have voted for
   the candidate, whose log then contains every such entry. A log that ends in a later term than the
   holders' needs no such vote, because that term's leader already had all those entries.
4. Each write by a leader also records a **floor**, a position at or after its commit index, which a
   candidate's log must reach. The floor protects the entries of earlier holders.
5. A leader stops relying on the holders **before** it writes the record again, because that swap
   may take effect at any later time, whatever its response. A swap names the record that it
   replaces, so it cannot overtake a later one that was confirmed.

When a majority is healthy again, the leader records that there are no holders.

Reads
-----

Every quorum that could elect another leader contains a holder: a majority overlaps the holders, and
the witness demands one. So a round that all holders acknowledge confirms a ReadIndex request and
renews the lease, like a round that a majority acknowledges. Such a lease ends as soon as the leader
stops relying on the holders, because the other voters never promised to withhold their votes.

Membership
----------

Adding or removing the witness changes one vote. Adding or removing a server changes two, since the
witness gains or loses its own, and so needs a joint configuration. A replaced witness is removed
first, and the new one has a new ID, like a server that has lost its disk.

Bad storage
-----------

A member never uses or overwrites a record that is missing, damaged, another witness's, fenced, or
older than one that it has seen. A missing or damaged record elects nobody, so a degraded leader
continues. In the other cases it stops at once: an older record could elect a stale member, and a
recovery from that member's data fences the record and then replaces it. The rollback of a record
that a member has never seen is invisible to it.

Modules
=======

==============  ================================================================================
``record.py``   the record, its encoding, and the rule for votes
``client.py``   reads and swaps, their timeouts, and whether the record can be trusted
``holders.py``  the leader's choice and use of holders
``health.py``   whether a follower keeps up with the leader
==============  ================================================================================
"""
