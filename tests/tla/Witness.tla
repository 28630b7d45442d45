------------------------------- MODULE Witness -------------------------------
(* Raft with a witness: a record that breaks ties between halves of the     *)
(* voters, and that changes only by compare-and-swap. The package           *)
(* anchor.raft.witness implements it, and explains why it is safe.          *)
(*                                                                          *)
(* All steps of Raft remain. A candidate may also win with half of the      *)
(* votes and the witness's, and a leader may also commit with the half of   *)
(* the voters that it has recorded in the witness as the holders.           *)
(*                                                                          *)
(* A server computes a new record from one that it has read. Its swap may   *)
(* be applied at any later time or never, and the response may be lost.     *)
EXTENDS Raft

CONSTANTS
    WitnessOf(_),   \* the ID of a configuration entry's witness, or Nil
    Removed         \* the rules that are switched off, to show that each is needed

VARIABLES
    record,     \* the stored record
    swaps,      \* all issued swaps
    attempt,    \* the swap whose response each server awaits, or None
    confirmed,  \* the record that each server knows it has written and relies on, or None
    seen        \* the newest record that each server has seen, or None

witnessVars == <<record, swaps, attempt, confirmed, seen>>

Rule(name, condition) == name \in Removed \/ condition

Blank(id) ==
    [id |-> id, version |-> 1, term |-> 0, vote |-> Nil, floor |-> <<0, 0>>, holders |-> {}]

None == Blank(Nil)
NoAttempt == [to |-> None, isApplied |-> FALSE]

WitnessIn(log) == IF log = <<>> THEN Nil ELSE WitnessOf(log[ConfigurationIndex(log)])

\* With the witness, these servers are a quorum. In a set of odd size, half is a majority.
IsHalf(servers, log) ==
    \A voters \in Voters(log) : 2 * Cardinality(servers \cap voters) >= Cardinality(voters)

WitnessInit(id) ==
    /\ record = Blank(id)
    /\ swaps = {}
    /\ attempt = [i \in Server |-> NoAttempt]
    /\ confirmed = [i \in Server |-> None]
    /\ seen = [i \in Server |-> None]

-----------------------------------------------------------------------------
(* Reading and swapping.                                                    *)

IsRolledBack(stored, newest) ==
    stored.id = newest.id /\ stored.version <= newest.version /\ stored # newest

\* A missing or damaged record has no ID, and another cluster's record has another.
Trusts(i, stored) ==
    /\ WitnessIn(server[i].log) # Nil
    /\ Rule("own record", stored.id = WitnessIn(server[i].log))
    /\ Rule("no rollback", ~IsRolledBack(stored, seen[i]))

\* A server has one request at a time, so a read means that it has given up on its swap.
Observe(i, stored) ==
    /\ Trusts(i, stored)
    /\ seen' = [seen EXCEPT ![i] = stored]
    /\ attempt' = [attempt EXCEPT ![i] = NoAttempt]
    /\ UNCHANGED <<vars, record, swaps, confirmed>>

\* Once a swap is issued, the server can no longer rely on the record that it replaces.
Issue(i, from, changed) ==
    LET to == [changed EXCEPT !.id = WitnessIn(server[i].log), !.version = from.version + 1] IN
    /\ Trusts(i, from)
    /\ swaps' = swaps \cup {[by |-> i, from |-> from, to |-> to]}
    /\ attempt' = [attempt EXCEPT ![i] = [to |-> to, isApplied |-> FALSE]]
    /\ confirmed' = [confirmed EXCEPT ![i] = IF "release first" \in Removed THEN @ ELSE None]
    /\ UNCHANGED <<vars, record, seen>>

Apply(swap) ==
    /\ swap \in swaps
    /\ Rule("atomic swap", record = swap.from)
    /\ record' = swap.to
    /\ attempt' = [attempt EXCEPT ![swap.by].isApplied = @ \/ attempt[swap.by].to = swap.to]
    /\ UNCHANGED <<vars, swaps, confirmed, seen>>

Confirm(i) ==
    /\ attempt[i] # NoAttempt
    /\ Rule("await the swap", attempt[i].isApplied)
    /\ confirmed' = [confirmed EXCEPT ![i] = attempt[i].to]
    /\ attempt' = [attempt EXCEPT ![i] = NoAttempt]
    /\ UNCHANGED <<vars, record, swaps, seen>>

\* The record on which a server relies is valid only for its term and its configuration's witness.
IsCurrent(i) ==
    /\ confirmed[i] # None
    /\ confirmed[i].id = WitnessIn(server[i].log)
    /\ Rule("same term", confirmed[i].term = server[i].term)

-----------------------------------------------------------------------------
(* Elections.                                                               *)

Reaches(log, floor) ==
    LastTerm(log) > floor[1] \/ (LastTerm(log) = floor[1] /\ Len(log) >= floor[2])

\* The holders may have committed more since the floor was recorded, but only in its term.
AskForVote(i, from) ==
    LET own == server[i] IN
    /\ own.role = "candidate"
    /\ IsHalf(Granted(i), own.log)
    /\ Rule("one vote", from.term < own.term \/ (from.term = own.term /\ from.vote \in {Nil, i}))
    /\ Rule("floor", Reaches(own.log, from.floor))
    /\ Rule("holder's vote",
            \/ from.holders = {}
            \/ from.holders \cap Granted(i) # {}
            \/ LastTerm(own.log) > from.floor[1])
    /\ Issue(i, from, [from EXCEPT !.term = own.term, !.vote = i])

BecomeLeaderWithWitness(i) ==
    /\ IsCurrent(i) /\ confirmed[i].vote = i
    /\ IsHalf(Granted(i), server[i].log)
    /\ Lead(i)
    /\ UNCHANGED witnessVars

-----------------------------------------------------------------------------
(* Commitment.                                                              *)

\* The floor covers everything that is committed, in this term or before it.
RecordHolders(i, from, holders, index) ==
    LET own == server[i]
        term == IF "raise the term" \in Removed THEN from.term ELSE own.term
    IN
    /\ own.role = "leader"
    /\ Has(own.log, index, own.term)
    /\ Rule("floor covers commits", index >= own.commit)
    /\ Rule("no later term", from.term <= own.term)
    /\ Issue(i, from, [from EXCEPT
           !.term = term, !.vote = IF term = from.term THEN @ ELSE Nil,
           !.floor = <<own.term, index>>, !.holders = holders])

\* Whether these servers contain all holders that the leader has recorded in its term, and a
\* majority of each voter set of which the holders are less than half.
AreHolders(i, servers) ==
    LET holders == confirmed[i].holders IN
    /\ server[i].role = "leader"
    /\ confirmed[i].id = WitnessIn(server[i].log)
    /\ Rule("same term", confirmed[i].floor[1] = server[i].term)
    /\ holders # {}
    /\ Rule("all holders", holders \subseteq servers)
    /\ \A voters \in Voters(server[i].log) :
           \/ 2 * Cardinality(holders \cap voters) >= Cardinality(voters)
           \/ 2 * Cardinality(servers \cap voters) > Cardinality(voters)

CommitWithHolders(i, index) ==
    /\ RaiseCommit(i, index)
    /\ CommitOwn(i, index)
    /\ AreHolders(i, Having(i, index))
    /\ UNCHANGED witnessVars

-----------------------------------------------------------------------------
(* Membership. The witness counts as a voter in each set of even size. One  *)
(* more server therefore changes two votes, and needs a joint configuration. *)

MayChangeWithWitness(log, entry) ==
    IF WitnessOf(entry) = WitnessIn(log)
    THEN WitnessIn(log) = Nil \/ Rule("joint change", Voters(log) \cap VotersOf(entry) # {})
    ELSE Rule("witness changes alone",
              VotersOf(entry) = Voters(log) /\ Nil \in {WitnessOf(entry), WitnessIn(log)})

ProposeWithWitness(i, entries) ==
    /\ \A position \in DOMAIN entries :
           VotersOf(entries[position]) # {} => MayChangeWithWitness(server[i].log, entries[position])
    /\ Propose(i, entries)
    /\ UNCHANGED witnessVars

-----------------------------------------------------------------------------
(* Reads (thesis section 6.4). A leader that has committed in its term may  *)
(* serve a read once these servers have followed it since the read began,   *)
(* or while they withhold their votes for its lease.                        *)

ConfirmLeadership(i, servers) ==
    /\ server[i].role = "leader"
    /\ TermAt(server[i].log, server[i].commit) = server[i].term
    /\ IsMajority(servers, server[i].log) \/ AreHolders(i, servers)

=============================================================================
