"""A real node that writes the types of its cyclic garbage to a file on SIGVTALRM.

``python -m tests.etcd.garbage_node FILE FLAG...``

The node does not use that signal. Its stall monitor would replace a handler of SIGURG.
"""

import json
import signal
import sys
from pathlib import Path

from anchor.__main__ import main
from tests.support.garbage import count_garbage


def report_garbage(path):
    path.with_suffix(".partial").write_text(json.dumps(count_garbage()))
    path.with_suffix(".partial").rename(path)


if __name__ == "__main__":
    output = Path(sys.argv.pop(1))
    signal.signal(signal.SIGVTALRM, lambda *_: report_garbage(output))
    sys.exit(main())
