// kafkajs, with the actions `consume` and `transact` of suites/drivers.py. CommonJS, because only `require` follows NODE_PATH.

const { EventEmitter, on, once } = require("node:events");
const { createInterface } = require("node:readline");
const { Kafka, logLevel } = require("kafkajs");

const [action, topic, ...pairs] = process.argv.slice(2);
const settings = Object.fromEntries(pairs.map((pair) => pair.split("=")));
const groupId = settings["group.id"];
// Unless `tuned=false`, the client tolerates a busy machine, and stops without a long wait for its last fetch.
const isTuned = settings.tuned !== "false";
const kafka = new Kafka({
  brokers: settings["bootstrap.servers"].split(","),
  ...(isTuned && { connectionTimeout: 30000, retry: { retries: 10 } }),
  logLevel: logLevel.WARN,
  logCreator: () => ({ log }) => console.error(JSON.stringify(log)),
});

async function subscribe(topics, options) {
  const consumer = kafka.consumer({ groupId, rackId: settings["client.rack"], ...(isTuned && { maxWaitTimeInMs: 500 }) });
  await consumer.connect();
  await consumer.subscribe({ topics, fromBeginning: true });
  await consumer.run(options);
  return consumer;
}

async function consume() {
  const consumer = await subscribe(topic.split(","), { eachMessage: async ({ message }) => console.log(String(message.value)) });
  await once(process.stdin.resume(), "end");
  await consumer.disconnect();
  // After nodes have come and gone, kafkajs can leave connections open.
  process.exit();
}

async function transact() {
  const producer = kafka.producer({ transactionalId: settings["transactional.id"], transactionTimeout: Number(settings["transaction.timeout.ms"]) });
  const arrivals = new EventEmitter();
  const inputs = on(arrivals, "input");
  let transaction, consumer;
  const commands = {
    init: () => producer.connect(),
    begin: async () => void (transaction = await producer.transaction()),
    send: async (partition, value) => (await transaction.send({ topic, messages: [{ partition: Number(partition), value }] }))[0].baseOffset,
    async take() {
      consumer ??= await subscribe(["inputs"], { autoCommit: false, eachMessage: async (input) => void arrivals.emit("input", input) });
      const [{ partition, message }] = (await inputs.next()).value;
      const partitions = [{ partition, offset: String(Number(message.offset) + 1) }];
      await transaction.sendOffsets({ consumerGroupId: groupId, topics: [{ topic: "inputs", partitions }] });
    },
    commit: () => transaction.commit(),
    abort: () => transaction.abort(),
  };
  for await (const line of createInterface(process.stdin)) {
    const [command, ...words] = line.split(" ");
    console.log((await commands[command](...words).catch((error) => `error ${error}`)) ?? "ok");
  }
  await Promise.all([producer.disconnect(), consumer?.disconnect()]);
}

({ consume, transact })[action]();
