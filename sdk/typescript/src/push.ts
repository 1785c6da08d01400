import { isBinary, toBytes } from "./bytes.js";
import { SignatureError } from "./errors.js";

const TOLERANCE_SECONDS = 300;

type RequestHeaders = { get(name: string): string | null } | Record<string, string | string[] | undefined>;

function header(headers: RequestHeaders, name: string): string {
  const value = typeof headers.get === "function" ? headers.get(name) : Object.entries(headers).find(([key]) => key.toLowerCase() === name)?.[1];
  if (!value) throw new SignatureError(`the header ${name} is missing`);
  return [value].flat().join(" ");
}

function base64OrEmpty(text: string): Uint8Array<ArrayBuffer> {
  try {
    return Uint8Array.fromBase64(text);
  } catch {
    return new Uint8Array();
  }
}

/**
 * Verifies a push delivery, and returns its id, which is the same for every attempt. `body` must be the request's body as
 * it was received. Rejects with `SignatureError` if the signature is wrong or the timestamp is over five minutes off.
 */
export async function verifyPush(secret: string, headers: RequestHeaders, body: string | Uint8Array | ArrayBuffer): Promise<string> {
  const keyBytes = base64OrEmpty(String(secret ?? "").trim().replace(/^whsec_/, ""));
  if (keyBytes.length === 0) throw new TypeError("the secret must be whsec_ followed by base64");
  if (typeof body !== "string" && !isBinary(body)) {
    throw new TypeError("the body must be the request's text or bytes, not parsed JSON");
  }
  const id = header(headers, "webhook-id");
  const timestamp = header(headers, "webhook-timestamp");
  if (!(Math.abs(Date.now() / 1000 - Number(timestamp)) <= TOLERANCE_SECONDS)) {
    throw new SignatureError("webhook-timestamp is more than five minutes from this machine's time");
  }
  const [prefix, payload] = [toBytes(`${id}.${timestamp}.`), toBytes(body)];
  const signed = new Uint8Array(prefix.length + payload.length);
  signed.set(prefix);
  signed.set(payload, prefix.length);
  const key = await crypto.subtle.importKey("raw", keyBytes, { name: "HMAC", hash: "SHA-256" }, false, ["verify"]);
  // During a rotation there is a signature for each secret: nine at most.
  for (const signature of header(headers, "webhook-signature").split(" ", 16)) {
    if (signature.startsWith("v1,") && (await crypto.subtle.verify("HMAC", key, base64OrEmpty(signature.slice(3)), signed))) return id;
  }
  throw new SignatureError("no signature matches the secret and the body");
}
