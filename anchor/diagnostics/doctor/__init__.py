"""``GET /doctor``: checks a cluster, and suggests a command for each problem.

Every member describes itself (``report.py``). The node that got the request collects the reports
(``examination.py``), which needs no leader, and passes them to each check.

To add a check, write a pure function from a ``Cluster`` to a list of findings in ``checks/``, list
it in ``checks.CHECKS``, and describe it in the manual. Its commands come from ``deployments.py``,
which knows how each member was started.
"""
