// Prints the variables that npm's dotenv or Node finds in each file, as a JSON list.
const fs = require("node:fs");

const [reader, ...files] = process.argv.slice(2);
const parse = reader === "node" ? require("node:util").parseEnv : require("dotenv").parse;
console.log(JSON.stringify(files.map((file) => parse(fs.readFileSync(file, "utf8")))));
