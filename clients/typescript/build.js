/** Builds the package, the driver and the tests in `build`. */

import { execFileSync, execSync } from "node:child_process";
import { copyFileSync, cpSync, existsSync, mkdirSync, rmSync, writeFileSync } from "node:fs";

// npm does not install the tools of a folder that another project depends on.
if (!existsSync("node_modules/esbuild")) {
  execSync("npm ci --prefix . --include=dev --ignore-scripts --no-audit --no-fund", { stdio: "inherit" });
}
const { buildSync } = await import("esbuild");
const commonJs = { bundle: true, platform: "node", format: "cjs", target: "node20" };

const [thread] = buildSync({ ...commonJs, entryPoints: ["src/thread-main.ts"], write: false }).outputFiles;
mkdirSync("src/generated", { recursive: true });
writeFileSync("src/generated/thread-source.ts", `export const THREAD_SOURCE: string = ${JSON.stringify(thread.text)};`);

rmSync("build", { recursive: true, force: true });
execFileSync(process.execPath, ["node_modules/typescript/bin/tsc"], { stdio: "inherit" });

// Both `import` and `require` load CommonJS, so that each class exists once. Bundlers take the ES module for both.
const entryPoints = ["build/src/index.js"];
cpSync("build/src", "build/package", { recursive: true, filter: (path) => !path.endsWith(".js") });
buildSync({ ...commonJs, entryPoints, outfile: "build/package/index.js" });
buildSync({ ...commonJs, entryPoints, outfile: "build/package/index.mjs", format: "esm" });
writeFileSync("build/package/package.json", '{ "type": "commonjs" }\n');
for (const name of ["LICENSE-APACHE", "LICENSE-MIT"]) {
  if (existsSync(`../../${name}`)) copyFileSync(`../../${name}`, `build/package/${name}`);
}
