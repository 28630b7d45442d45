"""Runs PostgreSQL under Patroni, with a three-node anchor cluster as its etcd.

``python -m tests.compatibility.patroni --rounds 10`` forces failovers of both PostgreSQL and the
store while rows are written. ``--etcd`` uses etcd instead, for comparison. The test suite runs one
round. ``--witness`` runs two hosts instead, each with one database and one node, and fails whole
hosts.

===================  ===========================================================================
``programs.py``      installs Patroni from PyPI and PostgreSQL from Debian under ``.cache``
``databases.py``     one PostgreSQL instance and its Patroni
``writer.py``        inserts rows into one database and prints the acknowledged ones
``rows.py``          checks that no acknowledged row is lost and that there was one primary
``replication.py``   a primary and its standby under continuous writes
``rounds.py``        the failovers with a three-node store
``two_hosts.py``     the failures of whole hosts, with a witness
===================  ===========================================================================
"""
