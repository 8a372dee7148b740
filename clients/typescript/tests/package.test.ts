/** The packed client in a project of its own, with the examples of its page and the packages in `recipes`. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { cpSync, existsSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import http from "node:http";
import { basename, join } from "node:path";
import { describe, type TestContext, test } from "node:test";
import { fileURLToPath } from "node:url";
import { buildSync } from "esbuild";
import { BUN, eventually, FaultProxy, makeDirectory, refusingUrl, run, Server } from "./fixture.js";

const root = fileURLToPath(new URL("../..", import.meta.url));
const packages = join(root, "recipes/node_modules");
const server = await Server.start();
const cwd = makeDirectory();

async function execute(program: string, flags: string[], variables: NodeJS.ProcessEnv = {}): Promise<string> {
  const running = run(program, flags, { cwd, env: { ...server.variables, ...variables }, timeout: 180_000 });
  return (await running.catch((error) => assert.fail(error.message + error.stdout))).stdout;
}

const node = (...flags: string[]) => execute(process.execPath, flags);
const tsc = (flags: string, files: string[]) =>
  node(
    join(root, "node_modules/.bin/tsc"),
    ...`--strict --target es2022 --lib es2022 --types node ${flags}`.split(" "),
    ...files,
  );

async function install(): Promise<void> {
  // From a copy without scripts, because `prepare` would write the files that other tests are running.
  const copy = makeDirectory();
  const manifest = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
  writeFileSync(join(copy, "package.json"), JSON.stringify({ ...manifest, scripts: {} }));
  cpSync(join(root, "build"), join(copy, "build"), { recursive: true });
  cpSync(join(root, "recipes/project"), cwd, { recursive: true });
  writeFileSync(join(cwd, "package.json"), "{}");
  await execute("npm", ["pack", copy]);
  await execute("npm", ["install", "--offline", "--no-audit", `./tenure-${manifest.version}.tgz`]);
  assert.deepEqual(readdirSync(join(cwd, "node_modules")), [".package-lock.json", "tenure"]);
  for (const name of ["@types", "@nestjs", "@opentelemetry", "express", "node-sqlite3-wasm"])
    symlinkSync(join(packages, name), join(cwd, "node_modules", name));
}

/** An example is named by its first line, or by its position. */
async function compileExamples(): Promise<void> {
  const page = readFileSync(join(root, "../../docs/program/typescript.md"), "utf8");
  const prelude = 'import { Tenure } from "tenure";\nconst locks = new Tenure();\n';
  const files = [...page.matchAll(/^```ts\n(?:\/\/ (\S+)\n)?(.*?)^```/gms)].map(([, name, code = ""], index) => {
    const file = name ?? `${index}.mts`;
    writeFileSync(join(cwd, file), code.includes('from "tenure"') ? code : prelude + code);
    return file;
  });
  await tsc("--module node16 --skipLibCheck --experimentalDecorators --emitDecoratorMetadata", files);
}

await install();
await compileExamples();

test("examples of the page run", async () => {
  assert.match(await node("0.mjs"), /^settling with token \d{16}\n$/);
  assert.match(await node("3.mjs"), /^report for \S+T0[01]:15:00.000Z\n$/);
  await node("5.mjs");
});

test("example rejects a late write", async () => {
  assert.equal(await node("late-write.mjs"), "995\n");
});

test("example ends the span of a wait at the grant, or with an error", async () => {
  assert.equal(await node("spans.mjs"), "tenure.wait traced UNSET\ntenure.wait traced ERROR\n");
});

test("package tells Turbopack not to copy the key of a local server into a build", () => {
  for (const file of ["index.js", "index.mjs"]) {
    const code = readFileSync(join(cwd, "node_modules/tenure/build/package", file), "utf8");
    assert.ok(/existsSync\)?\(\s*\/\* turbopackIgnore: true \*\/\s*localFile/.test(code), file);
  }
});

test("types are complete, resolve in node10, and allow stubs", async () => {
  await tsc("--module commonjs --moduleResolution node10 --noEmit --skipDefaultLibCheck", ["stub.ts"]);
});

const SIGNALS = ["SIGTERM", "SIGINT"] as const;

async function startService(t: TestContext, recipe: string, variables: NodeJS.ProcessEnv) {
  const socketPath = join(makeDirectory(), "socket");
  const service = server.spawnNode(t, [join(cwd, recipe)], { PORT: socketPath, ...variables });
  const post = async (account: string) => {
    const request = http.request({ socketPath, method: "POST", path: `/accounts/${account}/payments`, agent: false });
    const [response] = await once(request.end(), "response");
    return response.resume().statusCode;
  };
  const isListening = () => existsSync(socketPath);
  await eventually(isListening);
  return { ...service, post, isListening };
}

for (const [recipe, success] of Object.entries({ "express.mjs": 200, "nest.js": 201 })) {
  for (const signal of SIGNALS) {
    test(`${recipe} finishes a running and a waiting payment after ${signal}`, async (t) => {
      const name = `account/${recipe}-${signal}`;
      const { child, readLine, exit, post, isListening } = await startService(t, recipe, { LOCK_WAIT_MS: "60000" });
      const running = post(basename(name));
      await eventually(async () => (await readLine()) === "paying");
      const waiting = post(basename(name));
      await server.waitForQueue(name, 1);
      const { holders } = await server.view(name);

      child.kill(signal);
      await eventually(() => child.signalCode || !isListening());
      // A launcher such as npm passes on a signal that the whole process group has already received.
      child.kill(signal);
      assert.equal(await server.client(t).tryLock(name), null);

      child.stdin.end();
      assert.deepEqual(await Promise.all([running, waiting]), [success, success]);
      await exit;
      assert.deepEqual((await server.view(name)).holders, []);
      await assert.rejects(server.call(`sessions/${holders[0]?.session}`), /session_ended|not_found/);
    });
  }

  test(`${recipe} takes its wait from a setting`, async (t) => {
    const proxy = await FaultProxy.start(t, server);
    await server.client(t).lock(`account/${recipe}`);
    const { post } = await startService(t, recipe, { LOCK_WAIT_MS: "0", TENURE_URL: proxy.url });
    assert.equal(await post(recipe), 409);
    assert.equal(proxy.acquires[0]?.wait, 0);
  });
}

for (const signal of SIGNALS) {
  test(`candidate leaves the queue at ${signal}, and the leader frees its lock`, async (t) => {
    const leader = server.spawnNode(t, [join(cwd, "4.mjs")]);
    assert.equal(await leader.readLine(), "scheduling");
    const candidate = server.spawnNode(t, [join(cwd, "4.mjs")]);
    await server.waitForQueue("scheduler", 1);
    for (const { child, exit } of [candidate, leader]) {
      child.kill(signal);
      assert.deepEqual(await exit, { code: 0, errors: "" });
      assert.equal((await server.view("scheduler")).queue_length, 0);
    }
    assert.deepEqual((await server.view("scheduler")).holders, []);
  });
}

describe("package loads once, outlasts a blocked loop, and lets the process exit", { concurrency: true }, () => {
  test("in Node", async () => assert.equal(await node("main.mjs"), "kept\n"));

  for (const [format, file] of [
    ["esm", "bundle.mjs"],
    ["cjs", "bundle.cjs"],
  ] as const) {
    test(`in a minified bundle, as ${format}`, async () => {
      const outfile = join(makeDirectory(), file);
      buildSync({
        entryPoints: [join(cwd, "main.mjs")],
        bundle: true,
        minify: true,
        platform: "node",
        format,
        outfile,
      });
      assert.equal(await node(outfile), "kept\n");
    });
  }

  test("in Bun", async () => {
    assert.equal(await execute(BUN, ["--no-install", "main.mjs"], { DO_NOT_TRACK: "1" }), "kept\n");
  });

  test("in Jest, with fake timers and a refused connection", async (t) => {
    const TENURE_URL = `${await refusingUrl(t, server)},${server.url}`;
    const flags = ["--no-watchman", "--detectOpenHandles", "--json", `--cacheDirectory=${makeDirectory()}`];
    const report = await execute(join(packages, ".bin/jest"), flags, { TENURE_URL });
    assert.deepEqual(JSON.parse(report).openHandles, []);
  });
});
