// Bundles the tests, which are TypeScript, and runs them with Node's test runner.
import { spawnSync } from "node:child_process";
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";

const here = fileURLToPath(new URL(".", import.meta.url));
const out = mkdtempSync(join(tmpdir(), "abide-ui-"));
try {
    await build({
        entryPoints: readdirSync(here)
            .filter((name) => name.endsWith(".test.ts"))
            .map((name) => here + name),
        outdir: out,
        outExtension: { ".js": ".mjs" },
        bundle: true,
        platform: "node",
        format: "esm",
        jsx: "automatic",
        jsxImportSource: "preact",
        inject: [`${here}browser.js`],
        loader: { ".css": "empty" },
        logLevel: "warning",
    });
    const { status } = spawnSync(process.execPath, ["--test", ...readdirSync(out).map((name) => join(out, name))], {
        stdio: "inherit",
    });
    process.exitCode = status ?? 1;
} finally {
    rmSync(out, { recursive: true });
}
