// Uses the producer, the consumer and the admin client of kafkajs. See `run`. CommonJS, because only `require` follows NODE_PATH.

const assert = require("node:assert/strict");
const { randomUUID } = require("node:crypto");
const { CompressionTypes, ConfigResourceTypes, Kafka, logLevel } = require("kafkajs");

const url = process.argv[2].replace(/\/$/, "");
const [topic, groupId] = [`kafkajs-${randomUUID()}`, `kafkajs-${randomUUID()}`];
const timestamp = Date.now();
const MESSAGE = { key: "ada", value: "Łucja", headers: { a: ["1", "2"] }, timestamp: String(timestamp) };
const DOCUMENT = { key: "ada", value: "Łucja", headers: [["a", "1"], ["a", "2"]], timestamp };

/**
 * A GET, or a POST of `body`.
 * @param {string} path
 * @param {object} [body]
 */
async function http(path, body) {
  const response = await fetch(url + path, body && { method: "POST", body: JSON.stringify(body), headers: { "content-type": "application/json" } });
  const text = await response.text();
  assert.ok(response.ok, `${path}: ${text}`);
  return JSON.parse(text);
}

/**
 * Writes the same record in five ways, and returns its partition.
 * @param {Kafka} kafka
 */
async function produce(kafka) {
  const [plain, idempotent] = [kafka.producer(), kafka.producer({ idempotent: true })];
  await Promise.all([plain.connect(), idempotent.connect()]);
  await plain.send({ topic, messages: [MESSAGE], acks: 0 });
  await plain.send({ topic, messages: [MESSAGE], acks: 1 });
  await plain.send({ topic, messages: [MESSAGE], compression: CompressionTypes.GZIP });
  const [{ partition, baseOffset }] = await idempotent.send({ topic, messages: [MESSAGE] });
  assert.equal(baseOffset, "3");
  await Promise.all([plain.disconnect(), idempotent.disconnect()]);

  await http(`/v1/topics/${topic}/records`, [DOCUMENT]);
  const { records } = await http(`/v1/topics/${topic}/records`);
  assert.deepEqual(records, [0, 1, 2, 3, 4].map((offset) => ({ partition, offset, ...DOCUMENT })));
  return partition;
}

/**
 * Reads the five records in a group, and returns its member.
 * @param {Kafka} kafka
 */
async function consume(kafka) {
  const consumer = kafka.consumer({ groupId });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  const received = [];
  await new Promise((resolve, reject) => {
    consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error));
    consumer.on(consumer.events.COMMIT_OFFSETS, () => received.length >= 5 && resolve());
    consumer.run({ eachMessage: async ({ message }) => void received.push(message) }).catch(reject);
  });
  const asText = ({ key, value, headers, timestamp }) => ({ key: String(key), value: String(value), headers: { a: headers.a.map(String) }, timestamp });
  assert.deepEqual(received.map(asText), Array(5).fill(MESSAGE));
  return consumer;
}

async function main() {
  const brokers = (await http("/v1/cluster")).nodes.map((node) => node.kafka_address);
  assert.ok(brokers.every(Boolean), "a node has no Kafka address");
  const kafka = new Kafka({ brokers, logLevel: logLevel.ERROR });
  const admin = kafka.admin();
  await admin.connect();
  assert.ok(await admin.createTopics({ topics: [{ topic, numPartitions: 3 }] }));
  assert.equal((await admin.fetchTopicMetadata({ topics: [topic] })).topics[0].partitions.length, 3);

  const partition = await produce(kafka);
  const consumer = await consume(kafka);
  assert.equal((await http(`/v1/groups/${groupId}/lag`)).lag, 0);
  assert.ok((await admin.listGroups()).groups.some((group) => group.groupId === groupId));
  const [group] = (await admin.describeGroups([groupId])).groups;
  assert.deepEqual([group.state, group.members.length], ["Stable", 1]);
  const [{ partitions }] = await admin.fetchOffsets({ groupId, topics: [topic] });
  assert.equal(partitions.find((one) => one.partition === partition).offset, "5");
  await consumer.disconnect();

  await admin.alterConfigs({ resources: [{ type: ConfigResourceTypes.TOPIC, name: topic, configEntries: [{ name: "retention.ms", value: "3600000" }] }] });
  assert.equal((await http(`/v1/topics/${topic}`)).retention_ms, 3600000);
  await admin.deleteGroups([groupId]);
  assert.ok(!(await admin.listGroups()).groups.some((group) => group.groupId === groupId));

  // An idempotent producer continues in a topic that was created again, and so does not know it.
  const producer = kafka.producer({ idempotent: true });
  await producer.connect();
  await producer.send({ topic, messages: [MESSAGE] });
  await admin.deleteTopics({ topics: [topic] });
  assert.ok(!(await admin.listTopics()).includes(topic));
  await admin.createTopics({ topics: [{ topic, numPartitions: 3 }] });
  assert.equal((await producer.send({ topic, messages: [MESSAGE] }))[0].baseOffset, "0");
  await producer.disconnect();
  await admin.disconnect();
}

main();
