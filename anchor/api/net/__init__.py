"""Client connections: TLS, deadlines, memory budgets, streaming responses and counters."""
