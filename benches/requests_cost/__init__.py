"""What requests cost in a small and in a large cluster. `scripts/bench requests` runs it."""
