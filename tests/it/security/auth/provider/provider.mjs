// An OIDC provider on 127.0.0.1. Prints its issuer URL, then reads one JSON command per line and prints one JSON
// result for each. Exits when its input ends. The argument is the directory in which the packages are installed.
import { createHmac, createPublicKey } from "node:crypto";
import { createRequire } from "node:module";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";

const entry = createRequire(join(process.argv[2], "package.json")).resolve("oauth2-mock-server");
const { OAuth2Server } = await import(pathToFileURL(entry).href);

const server = new OAuth2Server();
await server.start(0, "127.0.0.1");
const { issuer } = server;
// The default says `localhost`, which may resolve to ::1.
issuer.url = `http://127.0.0.1:${server.address().port}`;

// The key store cannot remove a key, so the key set is filtered when it is served.
/** @type {Set<string>} */
const published = new Set();
const publicKeys = issuer.keys.toJSON.bind(issuer.keys);
let fetches = 0;
issuer.keys.toJSON = () => {
  fetches += 1;
  return publicKeys().filter(({ kid }) => published.has(kid));
};

const commands = {
  /**
   * Generates a key, which can sign but is not published yet.
   * @param {{kid: string, alg: string}} key
   */
  async generate({ kid, alg }) {
    await issuer.keys.generate(alg, { kid });
  },

  /**
   * Replaces the published key set.
   * @param {string[]} kids
   */
  publish(kids) {
    published.clear();
    kids.forEach((kid) => published.add(kid));
  },

  /**
   * Sets what the token endpoint grants. The subject is the client's id.
   * @param {{claims: Record<string, unknown>, seconds: number}} grant
   */
  grant({ claims, seconds }) {
    server.service.on("beforeTokenSigning", ({ payload }, { headers }) => {
      const [sub] = atob(headers.authorization.split(" ")[1]).split(":");
      Object.assign(payload, claims, { sub, exp: payload.iat + seconds });
    });
  },

  /** How often the key set has been fetched. */
  fetches: () => fetches,

  /**
   * Signs a token with the key `kid`. A claim that is null is left out.
   * @param {{kid: string, claims: Record<string, unknown>, header?: Record<string, unknown>}} token
   */
  sign: ({ kid, claims, header }) =>
    issuer.buildToken({
      kid,
      scopesOrTransform(tokenHeader, payload) {
        Object.assign(tokenHeader, header);
        for (const [name, value] of Object.entries(claims)) {
          payload[name] = value ?? undefined;
        }
      },
    }),

  /**
   * Signs a token with HS256 and the public key `kid` as the secret, which a verifier accepts if it lets the token
   * choose the algorithm.
   * @param {{kid: string, claims: Record<string, unknown>}} token
   */
  async signWithPublicKey({ kid, claims }) {
    const key = createPublicKey({ key: publicKeys().find((key) => key.kid === kid), format: "jwk" });
    const header = Buffer.from(JSON.stringify({ typ: "JWT", alg: "HS256", kid })).toString("base64url");
    const message = `${header}.${(await commands.sign({ kid, claims })).split(".")[1]}`;
    const secret = key.export({ type: "spki", format: "pem" });
    return `${message}.${createHmac("sha256", secret).update(message).digest("base64url")}`;
  },
};

console.log(JSON.stringify(issuer.url));
for await (const line of createInterface({ input: process.stdin })) {
  const [name, argument] = JSON.parse(line);
  console.log(JSON.stringify((await commands[name](argument)) ?? null));
}
process.exit();
