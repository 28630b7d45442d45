"""Archives: full backups and segments of the log, in a directory or in S3-compatible storage."""
