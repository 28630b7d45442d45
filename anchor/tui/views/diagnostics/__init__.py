"""The diagnostics screen: one panel each for ``doctor``, ``du``, ``top``, ``slow`` and ``bench``.

``screen.py`` switches between the panels. ``panel.py`` fetches a route's document and scrolls, so
each of the other modules only turns a document into a page.
"""
