"""What src/docs/guarantees.md promises. The model does no I/O and reads no clock.

It does not predict responses, because background work runs at any time. It tracks what must, may and must not appear.
"""
