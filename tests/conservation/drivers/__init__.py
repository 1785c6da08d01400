"""The nodes and the real clients. Nothing here knows what the model expects."""
