topics:
  billing.stripe: {partitions: 3, retention_ms: 30d}
  billing.events: {partitions: 3, retention_ms: 30d}
queues:
  billing.jobs: {topics: [billing.stripe], fair: true, key_concurrency: 4}
users:
  billing: {roles: []}
acls:
  - {principal: billing, effect: allow, operations: [read, write], resource: topic, name: "billing.*"}
  - {principal: billing, effect: allow, operations: [read], resource: group, name: "billing.*"}
  - {principal: billing, effect: allow, operations: [delete], resource: topic, name: "billing.customer.*"}
