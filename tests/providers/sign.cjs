// Prints the headers with which GitHub or Shopify signs the body on stdin.
// usage: sign.cjs github|shopify SECRET

const assert = require("node:assert");
const { readFileSync } = require("node:fs");

/** @type {(secret: string, body: string) => Promise<Record<string, string>>} */
async function github(secret, body) {
  // This package is an ES module, and an import by name does not search NODE_PATH.
  const { sign } = await import(`${process.env.NODE_PATH}/@octokit/webhooks-methods/dist-node/index.js`);
  return { "x-hub-signature-256": await sign(secret, body), "x-github-delivery": "evt_1", "x-github-event": "paid" };
}

/** @type {(secret: string, body: string) => Promise<Record<string, string>>} */
async function shopify(secret, body) {
  require("@shopify/shopify-api/adapters/node");
  const { shopifyApi, LogSeverity } = require("@shopify/shopify-api");
  const { createSHA256HMAC } = require("@shopify/shopify-api/runtime");
  const apiVersion = "2026-01";
  const headers = {
    "x-shopify-hmac-sha256": await createSHA256HMAC(secret, body),
    "x-shopify-webhook-id": "evt_1",
    "x-shopify-topic": "paid",
    "x-shopify-api-version": apiVersion,
    "x-shopify-shop-domain": "example.myshopify.com",
  };
  const logger = { level: LogSeverity.Error };
  const api = shopifyApi({ apiKey: "key", apiSecretKey: secret, hostName: "localhost", apiVersion, logger });
  const result = await api.webhooks.validate({ rawBody: body, rawRequest: { method: "POST", url: "/", headers } });
  assert(result.valid, JSON.stringify(result));
  return headers;
}

const [provider, secret] = process.argv.slice(2);
const sign = provider === "github" ? github : shopify;
sign(secret, readFileSync(0, "utf8")).then((headers) => console.log(JSON.stringify(headers)));
