"""Drawing and input components that know nothing about clusters."""
