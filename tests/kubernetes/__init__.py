"""Renders the Helm chart, validates it against the Kubernetes schemas, and runs it.

``python3 -m tests.kubernetes`` needs neither Kubernetes nor Helm.

- ``rendering.py`` renders ``examples/helm``, and ``plain.py`` generates ``examples/kubernetes``.
- ``releasing.py`` runs Helm installs and upgrades against the fake server in ``api_server.py``.
- ``validation.py`` checks manifests against the schemas and against each other.
- ``running.py`` runs the pods as processes in a simulated cluster (``cluster.py``). The scenarios
  are in ``scenarios.py`` and ``volume_faults.py``.
"""
