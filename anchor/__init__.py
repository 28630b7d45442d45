"""anchor: a strongly consistent key-value store on Raft.

Programs import only the public packages. Each package's docstring says where to start reading.

Public:
    client       the Python clients, blocking and asyncio
    documents    the types of the JSON documents that a node serves
    testing      nodes as child processes, and the pytest plugin

Tools:
    cli          the command line, which wires all other packages
    tui          the terminal dashboard
    agent        what runs beside a user's program: sync, exec, rollouts and register

Server:
    api          the HTTP API and the server processes
    console      the web console: JavaScript and CSS, with no build step
    etcd         etcd's API, over gRPC and as JSON
    diagnostics  doctor, and the cluster's health
    node         the event loop: requests, reads, watches, membership and snapshots
    backup       backups and restores
    replica      connects Raft, the log and the state machine
    storage      the log and the state in RocksDB
    transport    gRPC between nodes
    admission    decides which client requests run, wait or are rejected
    http2        HTTP/2 and gRPC's framing

Core, without I/O or a clock:
    raft         consensus
    fsm          the state machine

Shared:
    formats      readers, writers and syntax checks of file formats
    reports      the load test, and the diagnostics as text
    security     certificates, users and permissions
    system       operating-system services
    event_loop   yielding, budgets and timers on gevent
    conventions  what nodes, clients and tools must agree on
"""
