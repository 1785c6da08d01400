topics:
  orders: {partitions: 3, retention_ms: 30d}
  reminders: {partitions: 3, retention_ms: 30d}
  payments: {partitions: 3, cleanup: compact}
queues:
  mails: {topics: [orders], key_ordered: true}
  reminders: {topics: [reminders], latest_per_key: true}
subscriptions:
  warehouse:
    topics: [orders]
    start: latest
    url: {env: WAREHOUSE_URL}
    filter: {json: ['/type:"paid"']}
users:
  checkout: {roles: []}
  worker: {roles: []}
  support: {roles: [viewer]}
acls:
  - {principal: checkout, effect: allow, operations: [write], resource: topic, name: orders}
  - {principal: worker, effect: allow, operations: [read], resource: topic, name: orders}
  - {principal: worker, effect: allow, operations: [read, write], resource: topic, name: reminders}
  - {principal: worker, effect: allow, operations: [read, write], resource: topic, name: payments}
  - {principal: worker, effect: allow, operations: [read], resource: group, name: mails}
  - {principal: worker, effect: allow, operations: [read], resource: group, name: reminders}
  - {principal: support, effect: allow, operations: [read], resource: topic, name: orders}
  - {principal: support, effect: allow, operations: [read], resource: topic, name: mails.dead-letters}
