// Parses a document with the official AsyncAPI parser, and prints its diagnostics as JSON.
import { readFileSync } from "node:fs";
import { Parser } from "@asyncapi/parser";

const { document, diagnostics } = await new Parser().parse(readFileSync(process.argv[2], "utf8"));
console.log(JSON.stringify({
  messages: document ? document.allMessages().all().length : 0,
  diagnostics: diagnostics.map((d) => [d.code, d.path.join("/"), d.message]),
}));
