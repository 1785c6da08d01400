"""What users and operators do. Importing a module registers its operations."""

from operations import (  # noqa: F401
    draining,
    groups,
    letters,
    move_tasks,
    nodes,
    queues,
    reads,
    subscription,
    topics,
    transactions,
    workers,
    writes,
)
