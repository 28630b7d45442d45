"""The syntax of JSON, YAML and TOML, for editors, ``sync`` and ``import``. See ``checker``."""
