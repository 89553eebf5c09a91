const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  { files: ["ops/ui/**", "samples/src/**", "tests/**"], languageOptions: { globals: globals.browser } },
  { files: ["ops/ui/src/**"], languageOptions: { sourceType: "script" } },
  { files: ["tests/**"], languageOptions: { globals: globals.node } },
];
