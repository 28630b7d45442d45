"""Drawing and input components that know nothing about clusters.

- ``canvas.py``: a grid of styled cells; ``themes.py`` maps styles to colours
- ``table.py``, ``charts.py``, ``text.py``, ``value_format.py``: lay out and format data
- ``line_input.py``, ``editor.py``, ``confirm.py``: text input and the confirmation dialog
- ``cursor.py``: the position in a scrolling list
- ``keyboard.py``: key names
"""
