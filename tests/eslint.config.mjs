// The rules of ESLint for all JavaScript. `tests/lint-javascript` applies them.

import { createRequire } from "node:module";

const require = createRequire(`${process.env.MERIDIAN_TOOLS}/node/`);
const globals = require("globals");
const markup = ["innerHTML", "outerHTML", "insertAdjacentHTML", "srcdoc"];

export default [
  { ignores: ["target/", "client/javascript/dist/", "tests/cluster/tls/limits.mjs"] },
  require("@eslint/js").configs.recommended,
  {
    rules: {
      eqeqeq: "error",
      "max-lines": ["error", 500],
      "max-lines-per-function": ["error", 70],
      "no-eval": "error",
      "no-restricted-properties": ["error", ...markup.map((property) => ({ property }))],
      "no-var": "error",
      "prefer-const": "error",
    },
  },
  { ignores: ["server/dashboard/**"], languageOptions: { globals: globals.nodeBuiltin } },
  // The dashboard's tests pass functions to the browser.
  {
    files: ["server/dashboard/**", "tests/cluster/dashboard/**"],
    languageOptions: { globals: globals.browser },
  },
];
