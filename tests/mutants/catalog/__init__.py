"""The mutants, one module per area. ``tests.mutants.table`` lists them all."""
