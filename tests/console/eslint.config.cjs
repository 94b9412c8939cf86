// The console's script. TypeScript checks it for undefined names, with the browser's declarations.
module.exports = [require("@eslint/js").configs.recommended, { rules: { "no-undef": "off" } }];
