"""Opens a witness backend with a timeout that only a hang exceeds."""

from __future__ import annotations

from anchor.node.witness.stores.worker import load_backend
from anchor.security.witness_location import WitnessCredentials

PATIENT_SECONDS = 60.0


def backend(location, credentials=None, cluster_id="", seconds=PATIENT_SECONDS):
    """Return a backend that runs in this process."""
    return load_backend(str(location), credentials or WitnessCredentials(), cluster_id)(seconds)
