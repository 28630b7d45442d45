"""Mutation tests: deliberate faults in the product, each with the check that must detect it.

``python -m tests.mutants`` applies each mutant to a copy of the sources and reports what caught it;
``--only NAME`` selects one. A surviving mutant is a failure: either the check is weaker than
claimed, or the mutated code is unnecessary.

Theory of operation
===================

A mutant replaces a text that occurs exactly once in a file. If the text is gone, the mutant fails
as outdated, and must be rewritten to express the same fault in the new code.

Most mutants are checked by the cluster simulation, under a fixed plan that triggers the fault
repeatedly (``plans.py``), so the result does not depend on how random plans are drawn. The mutant
must violate its stated claim within a few runs, and the same run must pass on the unmodified code.
Faults that no plan triggers quickly are checked by a specific test.

``--random 100`` reports how many random plans it takes to catch each mutant. A mutant that needs
many shows a situation that the simulation should produce more often.

=================  ============================================================================
``mutant.py``      the definition of a mutant and its check
``catalog/``       the mutants, one module per area; ``table.py`` lists them all
``plans.py``       the simulation plans
``checking.py``    runs a mutant's check; ``sources.py``: makes the mutated copy
``simulate.py``    runs simulations inside that copy
=================  ============================================================================
"""
