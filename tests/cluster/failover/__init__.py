"""Node failures, slow links and clock skew: durability, retries and expiry."""
