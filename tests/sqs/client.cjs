// Uses the AWS SDK for JavaScript, which also verifies the MD5 sums of bodies, and sqs-consumer. See sdks.py.
const { once } = require("node:events");
const { SQS, QueueDoesNotExist } = require("@aws-sdk/client-sqs");
const { Consumer } = require("sqs-consumer");

const [endpoint, accessKeyId, secretAccessKey, action, queueUrl] = process.argv.slice(2);
const sqs = new SQS({ endpoint: new URL(endpoint).href, region: "us-east-1", credentials: { accessKeyId, secretAccessKey } });

async function tour() {
  const { QueueUrl } = await sqs.createQueue({ QueueName: "tour" });
  const options = { QueueUrl, WaitTimeSeconds: 20, MessageAttributeNames: ["All"], MessageSystemAttributeNames: ["All"] };
  const receive = async () => (await sqs.receiveMessage(options)).Messages[0];
  const Entries = [
    { Id: "good", MessageBody: "<tea> 🍵", MessageAttributes: { raw: { DataType: "Binary", BinaryValue: Uint8Array.of(0, 255) } } },
    { Id: "bad", MessageBody: "\0" },
  ];
  const sent = await sqs.sendMessageBatch({ QueueUrl, Entries });
  console.log("sent", sent.Successful[0].Id, "failed", sent.Failed[0].Id);
  await sqs.changeMessageVisibility({ QueueUrl, ReceiptHandle: (await receive()).ReceiptHandle, VisibilityTimeout: 0 });
  const { Body, MessageAttributes, Attributes, ReceiptHandle } = await receive();
  console.log(Body, Buffer.from(MessageAttributes.raw.BinaryValue).toString("hex"), Attributes.ApproximateReceiveCount);
  await sqs.deleteMessage({ QueueUrl, ReceiptHandle });
  await sqs.deleteQueue({ QueueUrl });
  await sqs.getQueueUrl({ QueueName: "tour" }).catch((error) => console.log(error instanceof QueueDoesNotExist ? "no queue" : error));
}

// Prints each delivery with its count. The body `poison` always fails, and `slow` takes until a heartbeat has succeeded.
function consume(handler) {
  const settings = { batchSize: 10, visibilityTimeout: 600, heartbeatInterval: 1, terminateVisibilityTimeout: true };
  const consumer = Consumer.create({ sqs, queueUrl, messageSystemAttributeNames: ["All"], ...settings, ...handler });
  sqs.middlewareStack.add((next, { commandName }) => async (request) => {
    const response = await next(request);
    if (response.output.Failed?.length) throw new Error(JSON.stringify(response.output.Failed));
    if (commandName.startsWith("ChangeMessageVisibility") && request.input.VisibilityTimeout !== 0) process.emit("heartbeat");
    return response;
  });
  consumer.on("error", (error) => {
    console.error(error);
    process.exit(1);
  });
  consumer.start();
}

async function handleMessage(message) {
  console.log(message.Body, message.Attributes.ApproximateReceiveCount);
  if (message.Body === "poison") throw new Error("poison");
  if (message.Body === "slow") await once(process, "heartbeat");
  return message;
}

if (action === "tour") tour();
if (action === "consume") consume({ handleMessage });
if (action === "consume-batches") consume({ handleMessageBatch: (messages) => Promise.all(messages.map(handleMessage)) });
