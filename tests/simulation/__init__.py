"""A whole cluster in one thread: simulated network, disks and clocks, one seed for everything.

``python -m tests.simulation --seeds 0:1000`` runs random worlds. One that fails is made smaller and
tells its story: what was violated, how little trouble it takes, the command that runs just that,
and its last moments as a space-time diagram, as text and as a drawing.

Theory of operation
===================

Everything that happens is planned on one :class:`~tests.simulation.agenda.Agenda`, the only clock
there is; everybody who leaves something to chance has a ``random.Random`` of his own, made from the
run's seed and his name. So a seed is a history, on any machine, and taking one fault or one client
away leaves the chance of all others as it was. The last line of a run has a checksum of all that
happened: it is the same for the same seeds in any process, and on any Python that
``python3.x -m tests --environment`` makes an environment for.

Real are: the core (``anchor.raft``), the state machine (``anchor.fsm``), and of ``anchor.node`` all
that stands between core, log, network and clients: the replica, the queues of writes and reads, the
leader's clock, forwarding, promotion, when to take a snapshot. Simulated is what blocks or takes
time: syncs, the network, transfers of snapshots, the greenlets that wake all of it up.

A run has a time of trouble, in which the faults of its :class:`~tests.simulation.plan.Plan` strike
while clients write and read; then everything is healed, and within bounded time there has to be one
leader, the same log and state everywhere, and an answer for every client.

At every step it is checked that there is one leader a term, that leaders only append, that logs
match, that nothing committed is lost or replaced, that no promise leaves before it is durable, that
terms, votes and commit indexes never go back, that one configuration follows another as it may, and
that state machines agree at each index, by their digests.

A plain model works out what the committed log makes of the keys. Revisions, the past at each of
them, and what those are told who follow changes have to be the model's.

Some clients ask as etcd's do, and each range that they are told is compared with the model's.

Locks are taken by the client's own code. No two may have one at the same time, nor anybody out of
turn; and whoever waits gets it.

At the end the history of all clients has to be linearizable, on all keys together: no acknowledged
write lost, none done twice, no stale read, no transaction seen halfway.

===================  ============================================================================
``plan.py``          what a run is made of; drawn from its seed
``faults.py``        what goes wrong
``lost_disks.py``    one of those things, and what is done about it; ``old_copies.py``: another
``operators.py``     what is asked of the cluster meanwhile: other members, another leader
``moments.py``       when any of it is worst
``simulation.py``    one run; ``seeds.py``: many, on all processors
``cluster.py``       nodes, the network, and the checkers that look on
``checkers.py``      those that see more than one core
``node.py``          one node: the product's own parts
``machine.py``       what it runs on: power, a clock
``state.py``         its disk
``recalling.py``     what it remembers of the others' disks, and is told of its own
``identity.py``      who it is to the others, by its disk
``network.py``       messages that get lost; streams that break
``clients.py``       who asks, and writes down what he was told; ``requests.py``: what he asks for
``strangers.py``     who asks by etcd's API; ``lessees.py``: who has keys with a lease there
``foreign.py``       the service that they ask, on a simulated node
``watching.py``      who follows changes
``chronicle.py``     what they have to be told, and all others who ask for the past
``ending.py``        when keys have to end, and clients whose keys they are
``locking.py``       clients that want one lock, and what it guards
``process.py``       what they run on: the client's own code, and a clock
``exchanges.py``     their requests, which get lost; ``serving.py``: what nodes answer
``trace.py``         what happened
``shrinking.py``     makes the plan of a failing run smaller
``scene.py``         what matters of its last moments; ``diagram.py`` and ``drawing.py`` show it
``explaining.py``    all of that together
``story.py``         runs that are told step by step: the named scenarios, ``test_scenarios_*``
===================  ============================================================================
"""
