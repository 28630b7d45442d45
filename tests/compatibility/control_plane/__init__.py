"""Runs a real Kubernetes control plane, with a three-node anchor cluster as its etcd.

``Hosts`` runs anchor or etcd, and ``ControlPlane`` runs on either, or on any other endpoints::

    hosts = Hosts(directory)
    plane = ControlPlane(directory / "plane", hosts.first.pki, *hosts.apiserver_flags)
    with hosts.running_anchor(), plane:  # or hosts.running_etcd()
        plane.start_apiserver()
        plane.start_controllers()
        plane.api.get("/api/v1/namespaces")

=====================  =========================================================================
``hosts.py``           anchor, started with the commands of the manual, or etcd
``load_balancer.py``   queues connections while the apiserver restarts
``objects.py``         a CRD, a Deployment, Secrets and Events
``lists.py``           consistent, paged and streaming lists, and lists at a revision
``workload.py``        writes, lists and watches a collection in the background
``history.py``         checks for lost writes, missed events and wrong lists
``storage_log.py``     checks the apiserver's log
=====================  =========================================================================

``tests/support/etcd`` fetches and runs the Kubernetes programs, and has a client for their API.
"""
