"""The web console: static files that a node serves at ``/ui/`` (:mod:`anchor.api.console`).

The console is an ordinary client of the HTTP API. It consists of ES modules and style sheets, with
no build step and no third-party code. Its content security policy forbids inline scripts, inline
styles and ``innerHTML``, so all elements are built by ``h()``, which inserts strings only as text.

=================  ============================================================================
``static/``        Contents
=================  ============================================================================
``main.js``        starts the page
``frame/``         navigation, routing, login, the theme, and the state of the connection
``lib/``           the DOM helpers, the API client, polling and formats
``components/``    cards, tables, forms, dialogs and other parts that views share
``styles/``        design tokens, and the styles of the frame and the components
``views/NAME/``    one view: ``index.js`` exports ``mount`` (see ``frame/router.js``)
=================  ============================================================================

Over HTTP/1.1 a browser has six connections per host for all its tabs. A view therefore keeps at
most one stream open, and only while its tab is visible (``lib/schedule.js``).
"""
