"""`python -m pilgrimage work MODULE:APP`."""

from ._command import main

if __name__ == "__main__":
    main()
