"""The logic of ``Client.items``. The iterators are in ``paging`` and ``aio.paging``."""
