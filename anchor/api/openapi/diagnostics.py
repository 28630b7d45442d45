"""Describes ``/du``, ``/top``, ``/slow``, ``/applications`` and ``/doctor``."""

from __future__ import annotations

from anchor.api.admin import du, top
from anchor.api.openapi import common
from anchor.api.openapi.common import (
    Json,
    content,
    count,
    flag,
    operation,
    query,
    ref,
    response,
    text,
)
from anchor.node.recorders.load_window import SLOT_SECONDS, WINDOW_SECONDS


def _limit(description: str, default: int, maximum: int) -> Json:
    return query("limit", count(description, minimum=1, maximum=maximum, default=default))


PATHS = {
    "/du": {
        "get": operation(
            "getDiskUsage",
            "Count keys and bytes per sub-prefix. It reads all keys with the prefix that the "
            "caller may read, at one revision.",
            {
                200: response("The usage.", content(ref("DiskUsage")), "X-Consistency"),
                **common.CLUSTER_ERRORS,
            },
            (
                common.PREFIX,
                query("separator", text("Ends a sub-prefix.", minLength=1, default="/")),
                _limit("The most rows in each list.", du.DEFAULT_LIMIT, du.MAX_LIMIT),
                common.CONSISTENCY,
            ),
        )
    },
    "/top": {
        "get": operation(
            "getLoad",
            "Rank the busiest keys, prefixes and clients of all members.",
            {200: response("The recent load that the caller may see.", content(ref("Load")))},
            (
                common.PREFIX,
                query(
                    "seconds",
                    count(
                        "How far back to count.",
                        minimum=SLOT_SECONDS,
                        maximum=WINDOW_SECONDS,
                        default=WINDOW_SECONDS,
                    ),
                ),
                _limit("The most rows in each ranking.", top.DEFAULT_LIMIT, top.MAX_LIMIT),
            ),
        )
    },
    "/slow": {
        "get": operation(
            "listSlowRequests",
            "List the recent requests of all members that took longer than `--slow-threshold`.",
            {200: response("The requests, newest first.", content(ref("SlowRequests")))},
            (_limit("The most requests.", 100, 1000),),
        )
    },
    "/applications": {
        "get": operation(
            "summarizeApplications",
            "Summarize the rollouts, jobs and services that the caller may read. It uses this "
            "node's copy of the keys.",
            {200: response("The topics, the worst first.", content(ref("Applications")))},
        )
    },
    "/doctor": {
        "get": operation(
            "examineCluster",
            "Check the cluster for problems. It needs no leader.",
            {200: response("The findings, whatever they are.", content(ref("Examination")))},
            (query("reports", flag("Adds the reports that were checked.", default=False)),),
        )
    },
}
