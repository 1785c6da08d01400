// The `oidc-provider` of the sign-on tests, on 127.0.0.1. Prints its issuer URL, reads a line with the JSON list of the
// redirect URIs, and prints "ready". Exits when its input ends. The argument is the directory of the installed packages.
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";

// The package's notices must not mix with the two lines of output.
console.info = console.warn = () => {};
const entry = createRequire(join(process.argv[2], "package.json")).resolve("oidc-provider");
const { Provider } = await import(pathToFileURL(entry).href);

const RESOURCE = "urn:pilgrimage";
const GROUPS = Array.from({ length: 300 }, (_, n) => `/company/engineering/department/team-${n}`);
/** @type {Record<string, { id?: string[], access?: string[] }>} Each user's roles in the profile and in the access token. */
const ROLES = { ada: { id: ["viewer"], access: ["producer"] }, grace: { id: ["viewer", ...GROUPS] }, nemo: {} };
// The package's own page would load a font from another host.
const LOGIN_PAGE = `<!doctype html><title>Provider</title><link rel="icon" href="data:,">
  ${[...Object.keys(ROLES), "cancel"].map((name) => `<a href="?as=${name}">${name}</a>`).join(" ")}`;

const server = createServer().listen(0, "127.0.0.1");
await once(server, "listening");
const issuer = `http://127.0.0.1:${server.address().port}`;
const input = createInterface({ input: process.stdin }).on("close", () => process.exit());
console.log(issuer);
const redirect_uris = JSON.parse((await once(input, "line"))[0]);

const provider = new Provider(issuer, {
  clients: [
    { client_id: "public", token_endpoint_auth_method: "none", redirect_uris },
    // It gets an opaque access token, so the profile is only in the userinfo response.
    { client_id: "userinfo", token_endpoint_auth_method: "none", redirect_uris },
    { client_id: "confidential", client_secret: "s3cret: +/%", redirect_uris },
  ],
  jwks: { keys: [generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" })] },
  cookies: { keys: ["only for tests"] },
  pkce: { required: () => true },
  clientBasedCORS: () => false,
  claims: { openid: ["sub"], profile: ["roles", "name"] },
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, roles: ROLES[sub].id, name: sub === "grace" ? "Grace Hopper" : undefined }) }),
  extraTokenClaims: (_, token) => ({ roles: ROLES[token.accountId].access }),
  features: {
    devInteractions: { enabled: false },
    resourceIndicators: {
      defaultResource: (_, client) => (client.clientId === "userinfo" ? undefined : RESOURCE),
      useGrantedResource: () => true,
      getResourceServerInfo: () => ({ scope: "", audience: "pilgrimage", accessTokenFormat: "jwt" }),
    },
  },
  renderError(context, problem) {
    context.body = JSON.stringify(problem);
  },
});

/**
 * @param {import("node:http").IncomingMessage} request
 * @param {import("node:http").ServerResponse} response
 */
async function logIn(request, response) {
  const accountId = new URL(request.url, issuer).searchParams.get("as");
  if (accountId === null) return response.setHeader("content-type", "text/html").end(LOGIN_PAGE);
  if (accountId === "cancel") return provider.interactionFinished(request, response, { error: "access_denied", error_description: "the user cancelled" });
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  return provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
}

// Each further line of input says how the userinfo endpoint responds from then on, and is printed back.
/** @type {Record<string, (context: any) => void>} */
const USERINFO = {
  down: (context) => (context.status = 503),
  refused: (context) => (context.status = 401),
  html: (context) => (context.body = "<p>Back soon</p>"),
  stranger: (context) => (context.body = { sub: "ada", roles: [] }),
  broken: (context) => {
    context.respond = false;
    context.res.writeHead(200, { "content-length": 40 }).write("{", () => context.res.destroy());
  },
  jwt: (context) => {
    const parts = [{ alg: "none" }, { sub: "grace", name: "Grace Hopper", roles: ROLES.grace.id }];
    context.body = parts.map((part) => `${Buffer.from(JSON.stringify(part)).toString("base64url")}.`).join("");
    context.type = "application/jwt";
  },
};
let userinfo = "";
input.on("line", (line) => console.log((userinfo = line)));
provider.use(async (context, next) => {
  if (userinfo && context.path === "/me") USERINFO[userinfo](context);
  else await next();
});

const serve = provider.callback();
server.on("request", (request, response) => (request.url.startsWith("/interaction/") ? logIn : serve)(request, response));
console.log("ready");
