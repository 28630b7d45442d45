"""A real node that writes the types of its cyclic garbage to a file on SIGURG.

``python -m tests.etcd.garbage_node FILE FLAG...``
"""

import gc
import json
import signal
import sys
from collections import Counter
from pathlib import Path

from anchor.__main__ import main


def report_garbage(path):
    gc.collect()
    types = Counter(f"{type(item).__module__}.{type(item).__name__}" for item in gc.garbage)
    gc.set_debug(0)
    gc.garbage.clear()
    gc.collect()
    gc.set_debug(gc.DEBUG_SAVEALL)  # so that automatic collections are counted too
    path.with_suffix(".partial").write_text(json.dumps(types))
    path.with_suffix(".partial").rename(path)


if __name__ == "__main__":
    output = Path(sys.argv.pop(1))
    signal.signal(signal.SIGURG, lambda *_: report_garbage(output))
    sys.exit(main())
