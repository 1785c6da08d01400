// The dialog that copies a link with a browser token.

import * as api from "./api.js";
import { BASE_URL } from "./base.js";
import { formDialog } from "./dialog.js";
import { copyText, field, h, select } from "./dom.js";
import { minute, textInput } from "./security.js";

/**
 * Asks for a key and a lifetime, and copies a link that reads those records without a login.
 * @param {string} topic
 */
export function browserLinkDialog(topic) {
  const key = textInput("key");
  const lifetime = select([["15m", "15 minutes"], ["1h", "1 hour"], ["24h", "24 hours"]], "15m", { name: "expires_in" });
  const dialog = formDialog({
    title: `Browser link to ${topic}`,
    intro: "Anyone with the link can read these records and do nothing else, until it expires or your session ends.",
    content: h("div", { class: "fields" }, field("Key", key, "Leave it empty for the whole topic."), field("Expires after", lifetime)),
    action: "Copy link",
    async submit() {
      const issued = await api.createToken({ topic, key: key.value || undefined, expires_in: lifetime.value });
      const link = `${BASE_URL}/v1/topics/${encodeURIComponent(topic)}/records?access_token=${issued.token}`;
      dialog.close();
      formDialog({
        title: `Browser link to ${topic}`,
        intro: `It reads ${key.value ? `the key ${key.value}` : "the whole topic"} until ${minute(issued.expires_at)}. Open it, or pass it to EventSource.`,
        content: h("pre", { class: "code", tabindex: "0", "aria-label": "Link" }, link),
        action: "Done",
        cancel: false,
        async submit() {},
      });
      await copyText(link);
    },
  });
  key.focus();
}
