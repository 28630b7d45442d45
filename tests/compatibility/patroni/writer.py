"""Inserts rows into one database whenever that is the primary.

It runs in Patroni's environment. For each acknowledged row it prints the start and end time, the
timeline and the row's number.
"""

import itertools
import sys
import time

import psycopg

REST_SECONDS = 0.05  # between writes
REPLICA_SECONDS = 0.2  # between checks whether the database is the primary

INSERT = """INSERT INTO rows (writer, number) VALUES (%s, %s)
RETURNING left(pg_walfile_name(pg_current_wal_lsn()), 8)"""


def main(writer: str, host: str, port: str, synchronous_commit: str) -> None:
    """Write until killed."""
    numbers = itertools.count(1)
    address = f"host={host} port={port} user=postgres dbname=postgres connect_timeout=2"
    address += f" options=-csynchronous_commit={synchronous_commit}"
    while True:
        try:
            with psycopg.connect(address, autocommit=True) as connection:
                while connection.execute("SELECT pg_is_in_recovery()").fetchone() == (True,):
                    time.sleep(REPLICA_SECONDS)
                while True:
                    number, began = next(numbers), time.monotonic()
                    (timeline,) = connection.execute(INSERT, (writer, number)).fetchone()
                    print(began, time.monotonic(), int(timeline, 16), number, flush=True)
                    time.sleep(REST_SECONDS)
        except psycopg.Error:
            time.sleep(REPLICA_SECONDS)


main(*sys.argv[1:])
