// Loads the variables of the file .env. The scripts in package.json load this file before the service.
import { existsSync, readFileSync } from "node:fs";
import { parseEnv } from "node:util";

if (existsSync(".env")) {
  // Some editors begin a file with a byte order mark, which would become part of the first name.
  const text = readFileSync(".env", "utf8").replace(/^\uFEFF/, "");
  for (const [name, value] of Object.entries(parseEnv(text))) process.env[name] ??= value;
}
