// The cluster level, the levels that the nodes support, and the button that finalizes an upgrade.

import { json } from "./api.js";
import { button, h, setText } from "./dom.js";
import { previewDialog } from "./preview.js";
import { isAdmin } from "./session.js";

/**
 * @typedef {{node: string, min: ?number, max: ?number}} NodeLevels
 * @typedef {{level: number, available: ?number, nodes: NodeLevels[]}} ClusterLevel
 */

/**
 * The levels of a cluster, with a line that shows them. They are unknown until `load` has succeeded.
 * @param {AbortSignal} signal
 */
export function clusterLevels(signal) {
  /** @type {?ClusterLevel} */
  let found = null;
  const text = h("span", {});
  const finalize = button("Finalize upgrade", { hidden: true, onclick: confirm });

  /** @param {?ClusterLevel} levels */
  function show(levels) {
    found = levels;
    const pending = levels?.available ? ` All nodes support level ${levels.available}.` : "";
    setText(text, levels ? `The cluster is at level ${levels.level}.${pending} ` : "");
    finalize.hidden = !levels?.available || !isAdmin();
  }

  function confirm() {
    previewDialog({
      title: "Finalize the upgrade?",
      intro: "This cannot be undone.",
      action: "Finalize",
      kind: "danger",
      step: () => ({ action: "finalize", kind: "cluster", name: "" }),
      send: async (query) => show((await json("POST", "/v1/cluster/finalize", { query })).body),
    });
  }

  return {
    element: h("p", { class: "subtitle" }, text, finalize),
    async load() {
      // The page reports a node that fails, since it asks for the cluster too.
      show(await json("GET", "/v1/cluster/level", { signal }).then(({ body }) => body, () => null));
    },
    /**
     * @param {{id: string}} node
     * @returns {string}
     */
    ofNode({ id }) {
      const levels = found?.nodes.find(({ node }) => node === id);
      if (!levels?.max) return "–";
      return levels.min === levels.max ? `${levels.max}` : `${levels.min} to ${levels.max}`;
    },
  };
}
