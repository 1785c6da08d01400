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
  SwaggerUIBundle({
    url: `${base}/openapi.json`,
    // The document's paths start at the root of the node, which a reverse proxy may put under a sub-path.
    requestInterceptor(request) {
      if (!request.loadSpec) request.url = base + request.url.slice(location.origin.length);
      return request;
    },
    dom_id: "#swagger-ui",
    deepLinking: true,
    // Swagger UI puts a link inside each operation's button, which screen readers cannot reach. The button sets the URL too.
    plugins: [({ React }) => ({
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
