"""The syntax of JSON, YAML and TOML, for editors, ``sync`` and ``import``.

Start at ``checker``, which finds the errors in a value. ``toml`` parses TOML without changing the
text of numbers and dates, and ``yaml_errors`` explains PyYAML's errors.
"""
