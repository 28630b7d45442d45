"""Builds KV responses in bounded memory, however many keys they contain.

=================  ==============================================================
``large.py``       describes a large response and encodes it chunk by chunk
``chunked.py``     the encoded result that a server sends at the client's speed
``key_values.py``  encodes stored records as ``KeyValue`` messages
``sorting.py``     sorts a range in several passes
``prev_kv.py``     reads previous values for ``prev_kv``
=================  ==============================================================
"""
