// Fails if files import each other in a cycle. Imports of types and dynamic imports count.
import assert from "node:assert/strict";
import { readFileSync, readdirSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

process.chdir(fileURLToPath(new URL("..", import.meta.url)));
const below = (folder) => readdirSync(folder, { recursive: true }).map((name) => join(folder, name));
const files = ["build.mjs", ...["dev", "src", "test"].flatMap(below)].filter((name) => /\.(m?js|tsx?)$/.test(name));

function importsOf(file) {
    const found = readFileSync(file, "utf8").matchAll(/\b(?:from|import)\s*\(?"(\.[^"]*)"/g);
    const paths = [...found].map(([, path]) => join(dirname(file), path));
    const endings = ["", ".ts", ".tsx", "/index.ts", "/index.tsx"];
    return paths.flatMap((path) => endings.map((ending) => path + ending)).filter((path) => files.includes(path));
}

const checked = new Set();
function check(file, importers) {
    if (checked.has(file)) return;
    const start = importers.indexOf(file);
    assert.ok(start < 0, `import cycle: ${[...importers.slice(start), file].join(" -> ")}`);
    for (const imported of importsOf(file)) check(imported, [...importers, file]);
    checked.add(file);
}

for (const file of files) check(file, []);
