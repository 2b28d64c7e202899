// Bundles the sources, for the build and for the development server.
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";
import { minify } from "terser";

const root = fileURLToPath(new URL("..", import.meta.url));

const icon =
    "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 32 32'><rect width='32' height='32' rx='8' fill='#4f56d3'/>" +
    "<path d='M9 23 16 8l7 15M11.8 17.5h8.4' fill='none' stroke='#fff' stroke-width='2.6' stroke-linecap='round' stroke-linejoin='round'/></svg>";

/** The licences of the packages in the bundle, which require to be part of each copy. */
function licences() {
    const { packages } = JSON.parse(readFileSync(`${root}package-lock.json`, "utf8"));
    const bundled = Object.keys(packages).filter((path) => path && !packages[path].dev);
    const licence = (path) => readFileSync(`${root}${path}/LICENSE`, "utf8").trim();
    return bundled.map((path) => `${path.replace("node_modules/", "")}\n\n${licence(path)}`).join("\n\n");
}

/** Returns the document and the Content-Security-Policy that permits exactly its script and style. */
export async function bundle({ dev = false } = {}) {
    const result = await build({
        absWorkingDir: root,
        entryPoints: ["src/main.tsx"],
        outdir: "out",
        bundle: true,
        write: false,
        minify: !dev,
        sourcemap: false,
        charset: "utf8",
        format: "iife",
        target: ["chrome123", "firefox121", "safari17.5"],
        jsx: "automatic",
        jsxImportSource: "preact",
        define: { DEV: String(dev) },
        legalComments: "none",
    });
    const text = (extension) => result.outputFiles.find((file) => file.path.endsWith(extension)).text.trim();
    // Terser makes the output of esbuild a few percent smaller, but takes seconds.
    const script = dev ? text(".js") : (await minify(text(".js"), { ecma: 2020, compress: { passes: 2 } })).code;
    const style = text(".css");
    const html = `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>Abide</title>
<link rel="icon" href="data:image/svg+xml,${encodeURIComponent(icon)}">
<style>${style}</style>
</head>
<body>
<div id="app"></div>
<noscript>The Abide UI needs JavaScript.</noscript>
<script>${script}</script>
</body>
</html>
<!--
${licences()}
-->
`;
    const hash = (content) => `'sha256-${createHash("sha256").update(content).digest("base64")}'`;
    const policy = [
        "default-src 'none'",
        `script-src ${hash(script)}`,
        `style-src ${hash(style)}`,
        "img-src data:",
        "connect-src 'self'",
        "base-uri 'none'",
        "form-action 'none'",
        "frame-ancestors 'none'",
        "require-trusted-types-for 'script'",
        "trusted-types 'none'",
    ].join("; ");
    return { html, policy };
}
