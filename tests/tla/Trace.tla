-------------------------------- MODULE Trace --------------------------------
(* Replays recorded traces. Each step must be a step of Raft and lead to    *)
(* the state that the server recorded. Otherwise TLC cannot continue.       *)
(*                                                                          *)
(* The module Steps is generated for each run (traces.py). It defines       *)
(* Servers, Entries and Traces, which are independent sequences of steps.   *)
EXTENDS Raft, Steps

CONSTANT Verbose  \* whether to print a server's state before each of its steps

VARIABLES trace, next

Term(entry) == Entries[entry].term
Voting(entry) == Entries[entry].voters

-----------------------------------------------------------------------------

\* The recorded state of the core or its disk equals the specification's.
Matches(own, step) ==
    /\ own.term = step.term
    /\ (own.vote # Nil) = step.voted
    /\ Len(own.log) = step.index
    /\ LastTerm(own.log) = step.last

RequestOf(step) ==
    [by |-> step.for, term |-> step.term, type |-> "request vote",
     index |-> step.index, last |-> step.last]

\* The entries in the message are those of the leader's log.
MatchesLeaderLog(step) ==
    LET source == leaderLog[server[step.by].term] IN
    /\ step.before > 0 => step.term = TermAt(source, step.before)
    /\ \A position \in DOMAIN step.entries :
           step.entries[position] = source[step.before + position]

Allowed(step) ==
    LET i == step.by IN
    CASE step.action = "bootstrap" -> Bootstrap(i, step.entries[1])
      [] step.action = "become follower" -> BecomeFollower(i, step.term)
      [] step.action = "become candidate" -> BecomeCandidate(i) /\ server'[i].term = step.term
      [] step.action = "request vote" -> Send(i, RequestOf(step))
      [] step.action = "vote" -> Vote(i, RequestOf(step))
      [] step.action = "send vote" -> Send(i, VoteGranted(i, step.term, step.for))
      [] step.action = "receive vote" -> ReceiveVote(i, step.of)
      [] step.action = "become leader" -> BecomeLeader(i) /\ server[i].term = step.term
      [] step.action = "propose" -> Propose(i, step.entries)
      [] step.action = "accept" ->
            /\ Accept(i, step.before, step.until)
            /\ MatchesLeaderLog(step)
            /\ Len(server'[i].log) = step.index /\ LastTerm(server'[i].log) = step.last
      [] step.action = "send ack" -> Send(i, Ack(i, step.term, step.index))
      [] step.action = "receive ack" -> ReceiveAck(i, step.of, step.index)
      [] step.action = "commit" -> Commit(i, step.index)
      [] step.action = "write" ->
            /\ Matches(server[i], step)
            /\ server[i].role = step.role /\ server[i].commit = step.commit
            /\ Write(i)
      [] step.action = "persist" -> Persist(i, step.count)
      [] step.action = "start" ->
            \E position \in DOMAIN disk[i] :
                Matches(disk[i][position], step) /\ Restart(i, disk[i][position], step.commit)

-----------------------------------------------------------------------------

\* Show only the end of the log.
Brief(own) ==
    LET log == own.log IN
    [own EXCEPT !.log =
        [index \in {each \in DOMAIN log : each + 3 > Len(log)} |-> Entries[log[index]]]]

Show(i) ==
    PrintT(<<"before step", next, Brief(server[i]),
             [each \in DOMAIN disk[i] |-> Brief(disk[i][each])], pending[i], sent>>)

Begin == Init /\ trace \in DOMAIN Traces /\ next = 1

Continue ==
    LET steps == Traces[trace] IN
    /\ next <= Len(steps)
    /\ Verbose => Show(steps[next].by)
    /\ Allowed(steps[next])
    /\ next = Len(steps) => PrintT(<<"valid", trace>>)
    /\ next' = next + 1
    /\ UNCHANGED trace

\* There is one state per step.
Position == <<trace, next>>
=============================================================================
