// Uses @kafkajs/confluent-schema-registry. See `run`. CommonJS, because only `require` follows NODE_PATH.

const assert = require("node:assert/strict");
const { SchemaRegistry, SchemaType } = require("@kafkajs/confluent-schema-registry");

const [host, username, password] = process.argv.slice(2);
const LOGIN = username === undefined ? undefined : { username, password };
const ORDER = { id: 7, customer: { name: "Łucja" } };

/**
 * A client with an empty cache, so that it must get every schema from the node.
 * @param {{ username: string, password: string }} [auth]
 */
const connect = (auth = LOGIN) => new SchemaRegistry({ host, auth });

/** @type {(name: string, ...fields: object[]) => string} */
const record = (name, ...fields) => JSON.stringify({ type: "record", name, namespace: "shop", fields });

/** For each type: the name by which the order refers to the customer, and both schemas. */
const SCHEMAS = {
  [SchemaType.AVRO]: [
    "shop.Customer",
    record("Customer", { name: "name", type: "string" }),
    record("Order", { name: "id", type: "int" }, { name: "customer", type: "shop.Customer" }),
  ],
  [SchemaType.JSON]: [
    "https://shop.example/customer",
    JSON.stringify({ $id: "https://shop.example/customer", type: "object", properties: { name: { type: "string" } } }),
    JSON.stringify({ type: "object", properties: { id: { type: "integer" }, customer: { $ref: "https://shop.example/customer" } } }),
  ],
  [SchemaType.PROTOBUF]: [
    "customer.proto",
    'syntax = "proto3"; package shop; message Customer { string name = 1; }',
    'syntax = "proto3"; package shop; import "customer.proto"; message Order { int32 id = 1; Customer customer = 2; }',
  ],
};

async function roundTrips() {
  for (const [type, [name, customer, order]] of Object.entries(SCHEMAS)) {
    const [registry, subject] = [connect(), `shop-${type}-value`];
    const reference = { name, subject: `shop/${type} customer`, version: 1 };
    const referenced = await registry.register({ type, schema: customer }, { subject: reference.subject });
    assert.equal(await registry.getRegistryIdBySchema(reference.subject, { type, schema: customer }), referenced.id);

    const { id } = await registry.register({ type, schema: order, references: [reference] }, { subject });
    assert.equal(await registry.getLatestSchemaId(subject), id);
    assert.equal(await registry.getRegistryId(subject, 1), id);
    const decoded = await connect().decode(await connect().encode(id, ORDER));
    assert.deepEqual(JSON.parse(JSON.stringify(decoded)), ORDER);
  }
}

async function evolution() {
  const register = (/** @type {object[]} */ ...fields) =>
    connect().register({ type: SchemaType.AVRO, schema: record("Item", { name: "id", type: "int" }, ...fields) }, { subject: "shop-items" });
  const first = await register();
  await assert.rejects(register({ name: "note", type: "string" }), { status: 409, message: /note/ });
  const second = await register({ name: "note", type: "string", default: "" });
  assert.equal(second.id, first.id + 1);
}

async function accessControl() {
  const denied = { status: 403, message: /salaries-value/ };
  await assert.rejects(connect().register({ type: SchemaType.AVRO, schema: record("Salary") }, { subject: "salaries-value" }), denied);
  await assert.rejects(connect().getLatestSchemaId("salaries-value"), denied);
  await assert.rejects(connect().getSchema(1), { status: 403 });
  await assert.rejects(connect({ username, password: "not the password" }).getLatestSchemaId("shop-items"), { status: 401 });
}

roundTrips().then(evolution).then(LOGIN && accessControl);
