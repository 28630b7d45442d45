"""Real clusters, with load generators, checkers and fault injection.

``processes.py`` starts nodes, and ``shims/`` has the libraries that are preloaded into them.
"""
