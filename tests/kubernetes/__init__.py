"""Tests the Helm chart with Helm and a real Kubernetes control plane.

- ``rendering.py`` renders ``examples/helm``, and ``plain.py`` generates ``examples/kubernetes``.
- The fixture ``kubernetes`` gives a test a namespace (``cluster.py``) on ``control_plane.py``.
- Only the node is a stand-in. ``kubelet.py`` runs each pod as a process with its own network, root
  directory and volumes. It enforces neither resource limits nor seccomp.

The stand-in runs init containers, sidecars and probes, but differs from a kubelet in these ways:

- Every image is this machine's Python with glibc and without a shell.
- A probe has no time limit of its own, and a failing startup probe never stops its container.
- A pod's readiness is that of its main container. The delay before a restart does not grow.
- The files of a Secret, a ConfigMap or a projected token change only when a container starts.
- In a shared PID namespace, a container's other processes outlive its first one.
"""
