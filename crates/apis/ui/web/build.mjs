// Bundles the UI into one HTML document.
//
//   node build.mjs            write ../dist
//   node build.mjs --check    fail if ../dist differs from the sources
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { gzipSync } from "node:zlib";
import { bundle } from "./dev/bundle.mjs";

const here = fileURLToPath(new URL(".", import.meta.url));
const dist = `${here}../dist`;
const maxCompressed = 170_000;

async function main(options) {
    const { html, policy } = await bundle();
    const files = { "index.html": html, "content-security-policy.txt": `${policy}\n` };
    const compressed = gzipSync(html).length;
    if (compressed > maxCompressed) {
        throw new Error(`the document has ${compressed} bytes compressed; the limit is ${maxCompressed}`);
    }
    for (const [name, content] of Object.entries(files)) {
        const path = `${dist}/${name}`;
        if (!options.includes("--check")) {
            writeFileSync(path, content);
        } else if (!existsSync(path) || readFileSync(path, "utf8") !== content) {
            throw new Error(
                `crates/apis/ui/dist/${name} differs from the sources; run \`npm run build\` and commit it`,
            );
        }
    }
    console.log(`${html.length} bytes, ${compressed} compressed`);
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
    main(process.argv.slice(2)).catch((error) => {
        console.error(`error: ${error.message}`);
        process.exit(1);
    });
}
