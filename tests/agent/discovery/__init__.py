"""Real proxies and other readers, configured as the manual's page on discovery says."""
