"""File formats: converts files to keys, and keys to files.

:mod:`anchor.cli.importer` chooses the reader for a file, and ``writers`` chooses the writer. A
format's module has its reader and any writer.

=================  =============================================================================
``json_exports``   JSON lines, arrays and multi-line objects; the exports of Consul and etcd
``json_reader``    reads those incrementally
``csv_table``      a table with the columns ``key`` and ``value``
``env_file``       ``NAME=value``
``properties``     Java's ``.properties``
``repeated_names`` keeps the last value of each name in those two
``documents``      a JSON object, YAML and TOML, with one key for each member
``typed``          reads those three so that ``--typed`` writes them back with the same meaning
``typed_values``   prepares such keys for output, also where it has no types
``ini``            the INI files of Python, PHP, MySQL, Samba, systemd, Git and Supervisor
``profiles``       chooses among the documents of a YAML or properties file
``directory``      one key for each file
``text``           decodes a file, and names a format that is not supported
``syntax``         checks JSON, YAML and TOML, also for editors and ``sync``
``keys``           the input and the error of the writers
=================  =============================================================================
"""
