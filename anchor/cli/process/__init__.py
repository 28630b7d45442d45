"""Process management: child processes, signals, PID 1 duties and inherited process state."""
