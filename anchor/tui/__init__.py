"""The dashboard: a cluster on a terminal, over HTTP alone.

It is a process of its own and may run anywhere. ``anchor.cli.commands.dashboard`` starts it:

1. See with :func:`anchor.tui.terminal.why_not` whether this terminal will do.
2. Make a :class:`anchor.tui.live.LiveDashboard` with the endpoints that are known; it finds the
   other members.
3. Hand it to :func:`anchor.tui.app.run` with a :class:`anchor.tui.terminal.Terminal`, which is put
   in order whatever ends it.

How it is made
==============

Parts that know nothing of each other, bound by ``live`` and the loop in ``app``::

    fetching, errands,    threads that wait for nodes; they leave what they find in an ``inbox``
    following
    observatory, cluster  what all of that comes to: a ``Report``, made anew for each drawing
    dashboard, *_view     keys in, a ``Picture`` out: cells with inks, no terminal anywhere
    terminal, themes      a picture on the screen; the only modules that know asciimatics

- Nobody but the threads waits for a node, so keys are answered at once whatever the cluster does.
- What is drawn depends on the report and on the keys pressed so far, and on nothing else.
- Inks say what something means, never how it looks. All that a colour says, a word or a sign says
  too.
- What a node of another version does not tell is shown as a dash.

What is on the screen
=====================

=====================  =============================================================================
``views/overview.py``  the first one: ``views/health_banner.py`` is its headline, ``views/overview_panels.py`` its lower half
``views/node_detail.py``     one member; ``views/nodes.py`` takes the keys of both
``views/events.py``     what happened, filtered by what is typed; ``views/event_list.py`` draws it
``views/keys.py``       the tree of keys, read by ``views/key_list.py``
``views/value_pane.py``      the value beside it, with ``widgets/value_format.py`` and ``widgets/editor.py``
``views/history_pane.py``            what it was before, read by ``model/key_history.py``; ``model/revision_times.py``: when that was
``views/prompt.py``          the line for commands, which ``commands.py`` does
``widgets/confirm.py``        a question before what cannot be undone
``views/help.py``       what can be done
``widgets/table.py``           tables; ``widgets/charts.py``: small drawings; ``widgets/text.py``: text and numbers
``widgets/cursor.py``          a place in a long list; ``widgets/line_input.py``: a line that is typed
``widgets/keyboard.py``        keys by name
``views/context.py``            what all views share
``model/rates.py``         rates of the last minutes; ``model/status.py``: what a node says of itself
=====================  =============================================================================
"""
