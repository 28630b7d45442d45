-------------------------------- MODULE Raft --------------------------------
(* A specification of Raft for trace validation.                            *)
(*                                                                          *)
(* Diego Ongaro's formal specification is at                                *)
(* https://github.com/ongardie/raft.tla and in appendix B of his thesis.    *)
(* This one restates its steps, with two differences:                       *)
(*                                                                          *)
(* - There, state is durable immediately. Here it is written first and      *)
(*   synced later, and a crash may lose unsynced writes. A vote or          *)
(*   acknowledgement is therefore pending at first, and may be sent only    *)
(*   once it is durable (Figure 2 of the paper: "updated on stable storage  *)
(*   before responding to RPCs").                                           *)
(* - There, messages are a bag that may lose, duplicate or delay them. Here *)
(*   the same follows from keeping every sent message and the log of each   *)
(*   term's leader, any part of which may arrive at any time.               *)
(*                                                                          *)
(* The voters are those of the newest configuration in a log (section 6). A *)
(* snapshot is a message with all entries from the first one on.            *)
EXTENDS Naturals, Sequences, FiniteSets, TLC

CONSTANTS
    Server,
    TermOf(_),      \* an entry's term
    VotersOf(_)     \* a configuration entry's voter sets; empty for other entries

Nil == "nil"

VARIABLES
    server,     \* each server's volatile state: role, term, vote, log, commit, votes, match
    disk,       \* the states that a crash may leave: the first is durable, the rest unsynced
    pending,    \* the messages that each server may send once they are durable
    sent,       \* all sent messages; each may arrive at any time, or never
    leaderLog,  \* the log of each term's leader
    committed   \* all committed entries

vars == <<server, disk, pending, sent, leaderLog, committed>>

-----------------------------------------------------------------------------
(* Logs are sequences of entries. A quorum needs a majority of each voter   *)
(* set of the configuration; a joint configuration has two sets.            *)

Max(numbers) == CHOOSE max \in numbers : \A each \in numbers : each <= max

TermAt(log, index) == IF index = 0 THEN 0 ELSE TermOf(log[index])
LastTerm(log) == TermAt(log, Len(log))

Has(log, index, term) == index <= Len(log) /\ TermAt(log, index) = term

ConfigurationIndex(log) ==
    Max({0} \cup {index \in DOMAIN log : VotersOf(log[index]) # {}})

Voters(log) == VotersOf(log[ConfigurationIndex(log)])

IsMajority(servers, log) ==
    \A voters \in Voters(log) :
        2 * Cardinality(servers \cap voters) > Cardinality(voters)

-----------------------------------------------------------------------------
(* Messages: a vote request, a granted vote, and an acknowledgement of the  *)
(* leader's entries up to an index.                                         *)

RequestVote(i, term, log) ==
    [by |-> i, term |-> term, type |-> "request vote", index |-> Len(log), last |-> LastTerm(log)]
VoteGranted(i, term, for) == [by |-> i, term |-> term, type |-> "vote", for |-> for]
Ack(i, term, index) == [by |-> i, term |-> term, type |-> "ack", index |-> index]

\* An acknowledgement of an index also covers all earlier ones.
Covers(message, other) ==
    \/ message = other
    \/ /\ message.type = "ack" /\ other.type = "ack"
       /\ message.by = other.by /\ message.term = other.term /\ message.index >= other.index

IsIn(message, messages) == \E each \in messages : Covers(each, message)
With(message, messages) == {each \in messages : ~Covers(message, each)} \cup {message}

\* What a server can rely on. A model may override these four to skip the steps that lead to them.
IsSent(message) == IsIn(message, sent)
Durable(i) == disk[i][1]
Granted(i) == server[i].votes
Matched(i, other) == server[i].match[other]

\* Once a later term is durable, a message of this term can no longer be contradicted.
IsDurable(stored, message) ==
    \/ stored.term > message.term
    \/ /\ stored.term = message.term
       /\ CASE message.type = "request vote" -> stored.vote = message.by
            [] message.type = "vote" -> stored.vote = message.for
            [] message.type = "ack" ->
                Has(stored.log, message.index, TermAt(leaderLog[message.term], message.index))

Send(i, message) ==
    /\ IsIn(message, pending[i])
    /\ IsDurable(Durable(i), message)
    /\ sent' = With(message, sent)
    /\ UNCHANGED <<server, disk, pending, leaderLog, committed>>

-----------------------------------------------------------------------------
(* Terms and votes (section 5.2).                                           *)

\* A server learns of this term, or stops campaigning or leading.
BecomeFollower(i, term) ==
    /\ term >= server[i].term
    /\ \E other \in Server : server[other].term >= term
    /\ server' = [server EXCEPT
           ![i].role = "follower",
           ![i].term = term,
           ![i].vote = IF term > server[i].term THEN Nil ELSE @]
    /\ UNCHANGED <<disk, pending, sent, leaderLog, committed>>

\* The election timeout has expired, or the server is the target of a leadership transfer.
BecomeCandidate(i) ==
    LET term == server[i].term + 1 IN
    /\ server[i].role # "leader"
    /\ server' = [server EXCEPT
           ![i].role = "candidate", ![i].term = term, ![i].vote = i, ![i].votes = {}]
    /\ pending' = [pending EXCEPT
           ![i] = @ \cup {RequestVote(i, term, server[i].log), VoteGranted(i, term, i)}]
    /\ UNCHANGED <<disk, sent, leaderLog, committed>>

\* One vote per term, for a log that is at least as up-to-date (section 5.4.1).
Vote(i, request) ==
    LET own == server[i] IN
    /\ IsSent(request) /\ request.type = "request vote"
    /\ request.term = own.term
    /\ own.vote \in {Nil, request.by}
    /\ \/ request.last > LastTerm(own.log)
       \/ request.last = LastTerm(own.log) /\ request.index >= Len(own.log)
    /\ server' = [server EXCEPT ![i].vote = request.by]
    /\ pending' = [pending EXCEPT ![i] = With(VoteGranted(i, own.term, request.by), @)]
    /\ UNCHANGED <<disk, sent, leaderLog, committed>>

ReceiveVote(i, voter) ==
    /\ server[i].role = "candidate"
    /\ IsSent(VoteGranted(voter, server[i].term, i))
    /\ server' = [server EXCEPT ![i].votes = @ \cup {voter}]
    /\ UNCHANGED <<disk, pending, sent, leaderLog, committed>>

Lead(i) ==
    LET own == server[i] IN
    /\ own.role = "candidate"
    /\ server' = [server EXCEPT
           ![i].role = "leader", ![i].match = [other \in Server |-> 0]]
    /\ leaderLog' = (own.term :> own.log) @@ leaderLog
    /\ UNCHANGED <<disk, pending, sent, committed>>

BecomeLeader(i) == IsMajority(Granted(i), server[i].log) /\ Lead(i)

-----------------------------------------------------------------------------
(* Log replication (section 5.3).                                           *)

\* One membership change at a time, by a leader that has committed in its term, and such
\* that any old and new majorities overlap.
MayChange(own, voters) ==
    /\ ConfigurationIndex(own.log) <= own.commit
    /\ TermAt(own.log, own.commit) = own.term
    /\ \E old \in Voters(own.log), new \in voters :
           Cardinality((old \ new) \cup (new \ old)) <= 1

Propose(i, entries) ==
    LET own == server[i]
        log == own.log \o entries
    IN
    /\ own.role = "leader"
    /\ \A position \in DOMAIN entries :
           LET entry == entries[position] IN
           /\ TermOf(entry) = own.term
           /\ VotersOf(entry) # {} => entries = <<entry>> /\ MayChange(own, VotersOf(entry))
    /\ server' = [server EXCEPT ![i].log = log]
    /\ leaderLog' = [leaderLog EXCEPT ![own.term] = log]
    /\ UNCHANGED <<disk, pending, sent, committed>>

\* A follower receives the leader's entries after ``before``, up to ``last``. It truncates
\* its log only on a conflict.
Accept(i, before, last) ==
    LET own == server[i]
        source == leaderLog[own.term]
    IN
    /\ own.role = "follower"
    /\ own.term \in DOMAIN leaderLog
    /\ last <= Len(source)
    /\ Has(own.log, before, TermAt(source, before))
    /\ server' = [server EXCEPT ![i].log =
           IF Has(@, last, TermAt(source, last)) THEN @
           ELSE SubSeq(@, 1, before) \o SubSeq(source, before + 1, last)]
    \* The leader also has all committed entries (section 5.4).
    /\ pending' = [pending EXCEPT
           ![i] = With(Ack(i, own.term, Max({last, own.commit})), @)]
    /\ UNCHANGED <<disk, sent, leaderLog, committed>>

ReceiveAck(i, other, index) ==
    /\ server[i].role = "leader"
    /\ IsSent(Ack(other, server[i].term, index))
    /\ server' = [server EXCEPT ![i].match[other] = Max({index, @})]
    /\ UNCHANGED <<disk, pending, sent, leaderLog, committed>>

\* The servers that have a leader's entry. The leader counts only if the entry is durable.
Having(i, index) ==
    {other \in Server \ {i} : Matched(i, other) >= index}
        \cup IF Has(Durable(i).log, index, server[i].term) THEN {i} ELSE {}

\* A leader commits only entries of its own term by counting (section 5.4.2).
CommitOwn(i, index) ==
    LET own == server[i] IN
    /\ own.role = "leader"
    /\ Has(own.log, index, own.term)
    /\ committed' = IF index > Len(committed) THEN SubSeq(own.log, 1, index) ELSE committed

CommitByCounting(i, index) == CommitOwn(i, index) /\ IsMajority(Having(i, index), server[i].log)

\* A follower adopts a commit index from its leader, as far as their logs match.
CommitFromLeader(i, index) ==
    /\ server[i].role = "follower"
    /\ IsIn(Ack(i, server[i].term, index), pending[i])
    /\ index <= Len(committed)
    /\ UNCHANGED committed

RaiseCommit(i, index) ==
    /\ index > server[i].commit
    /\ server' = [server EXCEPT ![i].commit = index]
    /\ UNCHANGED <<disk, pending, sent, leaderLog>>

Commit(i, index) ==
    /\ RaiseCommit(i, index)
    /\ CommitByCounting(i, index) \/ CommitFromLeader(i, index)

-----------------------------------------------------------------------------
(* Disks and crashes.                                                       *)

Persistent(own) == [term |-> own.term, vote |-> own.vote, log |-> own.log]

Write(i) ==
    /\ disk' = [disk EXCEPT ![i] = @ \o <<Persistent(server[i])>>]
    /\ UNCHANGED <<server, pending, sent, leaderLog, committed>>

\* The oldest unsynced writes become durable.
Persist(i, count) ==
    /\ count < Len(disk[i])
    /\ disk' = [disk EXCEPT ![i] = SubSeq(@, 1 + count, Len(@))]
    /\ UNCHANGED <<server, pending, sent, leaderLog, committed>>

Started(stored, commit) ==
    [role |-> "follower", term |-> stored.term, vote |-> stored.vote, log |-> stored.log,
     commit |-> commit, votes |-> {}, match |-> [other \in Server |-> 0]]

\* A server restarts with its durable state and possibly some unsynced writes.
Restart(i, stored, commit) ==
    /\ \E position \in DOMAIN disk[i] : disk[i][position] = stored
    /\ commit <= server[i].commit /\ commit <= Len(stored.log)
    /\ server' = [server EXCEPT ![i] = Started(stored, commit)]
    /\ disk' = [disk EXCEPT ![i] = <<stored>>]
    /\ pending' = [pending EXCEPT ![i] = {}]
    /\ UNCHANGED <<sent, leaderLog, committed>>

-----------------------------------------------------------------------------
(* Initially all servers are empty. The first ones are then bootstrapped    *)
(* with a configuration, as if a leader of term 1 had committed it.         *)

Empty == [term |-> 0, vote |-> Nil, log |-> <<>>]

Init ==
    /\ server = [i \in Server |-> Started(Empty, 0)]
    /\ disk = [i \in Server |-> <<Empty>>]
    /\ pending = [i \in Server |-> {}]
    /\ sent = {}
    /\ leaderLog = <<>>
    /\ committed = <<>>

Bootstrap(i, entry) ==
    /\ Persistent(server[i]) = Empty
    /\ TermOf(entry) = 1 /\ VotersOf(entry) # {}
    /\ 1 \in DOMAIN leaderLog => leaderLog[1] = <<entry>>
    /\ server' = [server EXCEPT ![i].term = 1, ![i].log = <<entry>>]
    /\ leaderLog' = (1 :> <<entry>>) @@ leaderLog
    /\ UNCHANGED <<disk, pending, sent, committed>>

-----------------------------------------------------------------------------
(* Safety properties (Figure 3).                                            *)

ElectionSafety ==
    \A i, j \in Server :
        server[i].role = "leader" /\ server[j].role = "leader" /\ server[i].term = server[j].term
            => i = j

\* Every server's committed prefix is a prefix of the one committed log.
StateMachineSafety ==
    \A i \in Server :
        /\ server[i].commit <= Len(committed)
        /\ SubSeq(server[i].log, 1, server[i].commit) = SubSeq(committed, 1, server[i].commit)

LogMatching ==
    \A i, j \in Server : \A index \in DOMAIN server[i].log \cap DOMAIN server[j].log :
        TermAt(server[i].log, index) = TermAt(server[j].log, index)
            => SubSeq(server[i].log, 1, index) = SubSeq(server[j].log, 1, index)

=============================================================================
