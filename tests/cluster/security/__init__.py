"""TLS, permissions and session ownership."""
