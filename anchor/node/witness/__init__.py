"""The witness: a record in shared storage that breaks ties between two halves of the voters."""
