topics:
  ai: {partitions: 3}
  ai.results: {partitions: 3, retention_ms: 7d}
queues:
  ai: {topics: [ai], max_deliveries: 2, backoff: 5s, concurrency: 20, key_concurrency: 2}
users:
  app: {roles: []}
acls:
  - {principal: app, effect: allow, operations: [read, write], resource: topic, name: "ai*"}
  - {principal: app, effect: allow, operations: [read, alter], resource: group, name: ai}
