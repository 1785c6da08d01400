// The form that creates or changes a webhook source.

import { FormError } from "./dialog.js";
import { field, h, select } from "./dom.js";
import { ownedDialog } from "./preview.js";
import { textInput } from "./security.js";

/** @type {Record<string, string>} */
export const SCHEMES = {
  standard: "Standard Webhooks", stripe: "Stripe", github: "GitHub", shopify: "Shopify", slack: "Slack",
  hmac: "HMAC-SHA256 of the body", token: "Token in a header",
};
/** @type {Record<string, string[]>} The settings that only some schemes take. */
const EXTRAS = { hmac: ["header", "prefix", "encoding"], token: ["header", "prefix"] };

/**
 * @param {(name: string) => void} onSaved
 * @param {import("./sources.js").Source} [current] Absent for a new source.
 */
export function sourceDialog(onSaved, current) {
  const name = textInput("name", { maxlength: 128, placeholder: "billing" });
  const topic = textInput("topic", { value: current?.topic, placeholder: "payments" });
  const verify = select(Object.entries(SCHEMES), current?.verify ?? "standard", { name: "verify" });
  const [secret, second] = ["secret", "second_secret"].map((one) => textInput(one, { type: "password", autocomplete: "new-password" }));
  const keyFrom = textInput("key_from", { value: current?.key_from });
  const idFrom = textInput("id_from", { value: current?.id_from });
  const typeFrom = textInput("event_type_from", { value: current?.event_type_from });
  const header = textInput("header", { value: current?.header, placeholder: "x-signature" });
  const prefix = textInput("prefix", { value: current?.prefix });
  const encoding = select([["hex", "Hexadecimal"], ["base64", "Base64"]], current?.encoding ?? "hex", { name: "encoding" });
  const extras = [header, prefix, encoding];
  const applies = (/** @type {HTMLInputElement} */ control) => EXTRAS[verify.value]?.includes(control.name);
  const content = [
    !current && field("Name", name, "It becomes part of the URL."),
    h("div", { class: "fields" },
      field("Topic", topic, "A missing topic is created."), field("Verification", verify),
      field("Header", header, "It holds the signature or the token."), field("Prefix", prefix, "Optional text at the start of the header's value, such as sha256=."), field("Encoding", encoding)),
    field("Secret", secret, current ? "Leave both empty to keep the stored secrets. What you enter replaces all of them." : "The secret that you share with the provider. It is never shown again."),
    field("Second secret", second, "Optional. While you rotate a secret, enter both the old and the new one."),
    field("Key from", keyFrom, "Optional. A JSON pointer, such as /data/object/customer, or header:NAME."),
    h("div", { class: "fields" },
      field("Event id from", idFrom, "Optional. A JSON pointer, header:NAME, or body. An event with a known id is not stored again."),
      field("Event type from", typeFrom, "Optional. A JSON pointer or header:NAME.")),
  ];
  function arrange() {
    for (const control of extras) control.parentElement.hidden = !applies(control);
  }
  verify.addEventListener("change", arrange);
  arrange();

  function read() {
    if (topic.value.trim() === "") throw new FormError("Enter a topic.", topic);
    const secrets = [secret, second].map((one) => one.value.trim()).filter((text) => text !== "");
    if (secret.value.trim() === "") {
      if (!current) throw new FormError("Enter the secret.", secret);
      if (secrets.length !== 0) throw new FormError("Enter the first secret too, because the stored ones are replaced.", secret);
    }
    // A prefix may end with a space.
    const settings = Object.fromEntries([topic, verify, keyFrom, idFrom, typeFrom, ...extras.filter(applies)].map((one) => [one.name, one === prefix ? one.value : one.value.trim()]));
    return { ...settings, secrets: secrets.length === 0 ? undefined : secrets };
  }
  ownedDialog({ kind: "source", current: current?.name, nameInput: name, content, read, onSaved });
  (current ? topic : name).focus();
}
