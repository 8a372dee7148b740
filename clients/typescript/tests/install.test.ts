import assert from "node:assert/strict";
import { mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { makeDirectory, run, Server } from "./fixture.js";

const root = fileURLToPath(new URL("../..", import.meta.url));

test("packed client is installed, and the examples of its page compile and run", async () => {
  const server = await Server.start();
  const cwd = makeDirectory();
  writeFileSync(join(cwd, "package.json"), '{ "type": "module" }');
  // Without scripts, because `prepack` would write the files that other tests are running.
  await run("npm", ["pack", "--ignore-scripts", `--pack-destination=${cwd}`], { cwd: root });
  await run("npm", ["install", "--offline", "--no-audit", "./tenure-0.1.0.tgz"], { cwd });
  assert.deepEqual(readdirSync(join(cwd, "node_modules")), [".package-lock.json", "tenure"]);
  assert.deepEqual(readdirSync(join(cwd, "node_modules/tenure/build")), ["src"]);

  const page = readFileSync(join(root, "../../docs/typescript.md"), "utf8");
  const [first, ...others] = [...page.matchAll(/^```ts\n(.*?)^```/gms)].map(([, code]) => String(code));
  const prelude = 'declare const locks: import("tenure").Tenure;\nexport {};\n';
  const files = [String(first), ...others.map((code) => prelude + code)].map((code, index) => {
    writeFileSync(join(cwd, `${index}.ts`), code);
    return `${index}.ts`;
  });
  mkdirSync(join(cwd, "node_modules/@types"));
  symlinkSync(join(root, "node_modules/@types/node"), join(cwd, "node_modules/@types/node"));
  const flags = ["--strict", "--target", "es2022", "--module", "nodenext", "--lib", "es2022"];
  await run(join(root, "node_modules/.bin/tsc"), [...flags, ...files], { cwd }).catch(({ stdout }) =>
    assert.fail(stdout),
  );
  const { stdout } = await run(process.execPath, ["0.js"], { cwd, env: server.variables });
  assert.equal(stdout, "settling with token 1\n");
});
