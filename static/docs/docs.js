// Swagger UI over this node's own document, in the theme of the console.
"use strict";
(() => {
  const root = document.documentElement;
  const system = matchMedia("(prefers-color-scheme: dark)");
  const paint = () => {
    const dark = root.dataset.theme ? root.dataset.theme === "dark" : system.matches;
    root.classList.toggle("dark-mode", dark);
  };
  system.addEventListener("change", paint);
  paint();
  const base = new URL("..", location.href).href.replace(/\/$/, "");
  /** @type {(value: any, path: string[]) => any} */
  const at = (value, path) => path.reduce((parent, name) => parent?.[name], value);
  /**
   * Joins two parts of an `allOf`, of which Swagger UI would show no example.
   * @type {(first: any, second: any) => object}
   */
  const merge = (first, second) => ({
    ...first,
    ...second,
    properties: { ...first.properties, ...second.properties },
    required: [...(first.required ?? []), ...(second.required ?? [])],
  });
  /**
   * Replaces each `$ref` with its target, except within that target. Swagger UI takes a schema's name from `$$ref`.
   * @type {(spec: object, value: any, outer: string[]) => any}
   */
  const resolve = (spec, value, outer) => {
    if (value === null || typeof value !== "object") return value;
    if (Array.isArray(value)) return value.map((item) => resolve(spec, item, outer));
    const { $ref, ...beside } = value;
    if (typeof $ref === "string" && !outer.includes($ref)) {
      const target = { ...at(spec, $ref.split("/").slice(1)), ...beside, $$ref: $ref };
      return resolve(spec, target, [...outer, $ref]);
    }
    const { allOf, ...own } = Object.fromEntries(Object.entries(value).map(([name, member]) => [name, resolve(spec, member, outer)]));
    return allOf ? [...allOf, own].reduce(merge) : own;
  };
  SwaggerUIBundle({
    url: `${base}/openapi.json`,
    // The document's paths start at the root of the node, which a reverse proxy may put under a sub-path.
    requestInterceptor(request) {
      if (!request.loadSpec) request.url = base + request.url.slice(location.origin.length);
      return request;
    },
    dom_id: "#swagger-ui",
    deepLinking: true,
    plugins: [({ React }) => ({
      // Its own resolver parses the whole document for each operation that is opened, which freezes the page for seconds.
      fn: { resolveSubtree: async (spec, path) => ({ spec: resolve(spec, at(spec, path), []), errors: [] }) },
      // Swagger UI puts a link inside each operation's button, which screen readers cannot reach. The button sets the URL too.
      components: { DeepLink: ({ text }) => React.createElement("span", { className: "nostyle" }, text) },
      // Its headings would skip a level between the title and the tags.
      wrapComponents: {
        operations: (Original) => (props) => React.createElement(React.Fragment, null,
          React.createElement("h2", { className: "visually-hidden" }, "Operations"), React.createElement(Original, props)),
      },
    })],
    tryItOutEnabled: true,
    defaultModelsExpandDepth: 0,
  });
})();
