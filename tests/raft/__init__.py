"""Black-box tests of the Raft core: the paper's claims, known pitfalls and seeded simulations."""
