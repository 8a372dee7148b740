import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import http from "node:http";
import { syncBuiltinESMExports } from "node:module";
import { connect, createServer, type Server as Listener, type Socket } from "node:net";
import os from "node:os";
import { join } from "node:path";
import { pipeline } from "node:stream";
import { test } from "node:test";
import { type ConnectionOptions, createServer as createTlsServer } from "node:tls";
import { fileURLToPath } from "node:url";
import { inspect } from "node:util";
import { Servers } from "../src/servers.js";
import { type ClientOptions, readSettings } from "../src/settings.js";
import { inForeground } from "../src/waiting.js";
import { calls } from "../src/wire.js";
import { BUN, eventually, listen, makeDirectory, run, Server } from "./fixture.js";

const directory = makeDirectory();
process.env.HOME = directory;
const file = (name: string) => join(directory, name);
const keyOf = (options: ClientOptions, variables: NodeJS.ProcessEnv) =>
  readSettings(options, variables).access.secrets.key;

const LEAF = ["-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=DNS:localhost"];
const signedBy = (ca: string) => ["-CA", file(ca), "-CAkey", file(`${ca}.key`)];

function createCertificate(name: string, ...flags: string[]): Promise<unknown> {
  const key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", file(`${name}.key`)];
  return run("openssl", ["req", "-x509", ...key, "-subj", `/CN=${name}`, "-out", file(name), ...flags]);
}

/** The server presents `leaf`, and accepts the client certificates of `ca`. */
async function startWithTls(): Promise<{ server: Server; url: string }> {
  await createCertificate("ca");
  await createCertificate("leaf", ...signedBy("ca"), ...LEAF);
  const flags = [`--tls-cert=${file("leaf")}`, `--tls-key=${file("leaf.key")}`, `--client-ca=${file("ca")}`];
  const server = await Server.start(...flags);
  return { server, url: server.url.replace("127.0.0.1", "localhost") };
}

function tlsOf(name: string): Record<"ca" | "cert" | "key", Buffer> {
  return { ca: readFileSync(file("ca")), cert: readFileSync(file(name)), key: readFileSync(file(`${name}.key`)) };
}

test("empty variables are unset, and URLs are normalised", () => {
  const defaults = readSettings({}, { TENURE_URL: " ", TENURE_PROXY: "", TENURE_CONNECT_TIMEOUT: "" });
  assert.deepEqual([defaults.access.addresses[0]?.url, defaults.connectTimeout], ["http://127.0.0.1:7420/", 10_000]);
  const { access } = readSettings({}, { TENURE_URL: " HTTP://A.invalid:1/ , http://[::1]:2/tenure" });
  assert.equal(access.addresses.map(({ url }) => url).join(), "http://a.invalid:1/,http://[::1]:2/tenure");
});

test("prefix is decoded, and counts for all servers", () => {
  const cases = {
    "http://a.invalid?prefix=": "",
    "http://a.invalid,http://b.invalid/?prefix=%C3%A4+%2F": "ä+/",
    "http://a.invalid?prefix=x/ , http://b.invalid?prefix=x%2F": "x/",
  };
  for (const [url, prefix] of Object.entries(cases)) assert.equal(readSettings({ url }, {}).prefix.add(""), prefix);
});

test("timeout has units, and headers have lines", () => {
  const parse = (text: string) => readSettings({}, { TENURE_CONNECT_TIMEOUT: text }).connectTimeout;
  assert.deepEqual(["2", "0.5", "500ms", "30s", "1m"].map(parse), [2000, 500, 500, 30_000, 60_000]);
  assert.deepEqual(["1m30s", "1h 1m", "0"].map(parse), [90_000, 3_660_000, 1000]);
  for (const text of ["1x", "s", "-1", "1m30s!", "1.2.3"]) assert.throws(() => parse(text), /TENURE_CONNECT_TIMEOUT/);
  assert.deepEqual(readSettings({}, { TENURE_HEADERS: "A: 1\r\n\n B: x:y\n" }).access.headers, { A: "1", B: "x:y" });
});

test("key comes from the option, the variable, the file, or a local server", () => {
  writeFileSync(file("key"), "\ufeff\r\n from-file \r\nsecond\r\n");
  writeFileSync(file("api-key"), "local\n");
  const all = { TENURE_API_KEY: "variable", TENURE_API_KEY_FILE: "~/key", TENURE_DATA: "~" };
  assert.equal(keyOf({ apiKey: "option" }, all), "option");
  assert.equal(keyOf({}, all), "variable");
  assert.equal(keyOf({}, { ...all, TENURE_API_KEY: "" }), "from-file");
  assert.equal(keyOf({}, { TENURE_DATA: directory }), "local");
  for (const url of ["http://127.0.0.1.invalid", "http://localhost,http://a.invalid"]) {
    assert.equal(keyOf({ url }, { TENURE_DATA: directory }), undefined);
  }
});

test("local key is in the state directory", (t) => {
  const [home, before] = [makeDirectory(), process.cwd()];
  t.after(() => {
    process.chdir(before);
    process.env.HOME = directory;
  });
  process.chdir(home);
  process.env.HOME = home;
  for (const data of ["tenure-data", "state/tenure", ".local/state/tenure"]) {
    mkdirSync(data, { recursive: true });
    writeFileSync(join(data, "api-key"), data);
  }
  assert.equal(keyOf({}, {}), ".local/state/tenure");
  assert.equal(keyOf({}, { XDG_STATE_HOME: "state" }), ".local/state/tenure");
  assert.equal(keyOf({}, { XDG_STATE_HOME: join(home, "state") }), "state/tenure");
  process.env.HOME = ".";
  assert.equal(keyOf({}, {}), undefined);
});

test("local key is only for the host that is really used", () => {
  writeFileSync(file("api-key"), "local");
  const cases = {
    "http://127.0.0.1#@a.invalid": ["127.0.0.1", "local"],
    "http://localhost\\@a.invalid": ["localhost", "local"],
    "HTTP://LOCALHOST": ["localhost", "local"],
    "http://a.invalid#@localhost": ["a.invalid", undefined],
    "http://a.invalid\\@localhost": ["a.invalid", undefined],
  };
  for (const [url, expected] of Object.entries(cases)) {
    const { addresses, secrets } = readSettings({ url }, { TENURE_DATA: directory }).access;
    assert.deepEqual([new URL(String(addresses[0]?.url)).hostname, secrets.key], expected);
  }
  assert.throws(() => readSettings({ url: "http://localhost:1@a.invalid/" }, {}), /password/);
});

test("local key passes no proxy", () => {
  writeFileSync(file("api-key"), "local");
  const proxy = "http://proxy.invalid";
  const usual = { HTTP_PROXY: proxy, NODE_USE_ENV_PROXY: "1" };
  const cases: [ClientOptions, NodeJS.ProcessEnv, string?][] = [
    [{ proxy }, {}],
    [{ agent: new http.Agent() }, {}],
    [{}, { TENURE_PROXY: proxy }],
    [{}, usual],
    [{ url: "http://127.0.0.1,http://localhost" }, { ...usual, NO_PROXY: "127.0.0.1" }],
    [{}, { ...usual, NO_PROXY: "127.0.0.1" }, "local"],
    [{}, { HTTP_PROXY: proxy }, "local"],
    [{ proxy }, { TENURE_API_KEY_FILE: file("api-key") }, "local"],
  ];
  for (const [options, variables, key] of cases) {
    assert.equal(keyOf(options, { TENURE_DATA: directory, ...variables }), key, inspect([options, variables]));
  }
});

test("local key passes no proxy that Bun uses by itself", async () => {
  writeFileSync(file("api-key"), "local");
  const keys: unknown[] = [];
  const listener = http.createServer((request, response) => {
    keys.push(request.headers.authorization);
    response.writeHead(401).end('{"type":"urn:tenure:unauthenticated","code":"unauthenticated"}');
  });
  const url = await listen(listener.unref());
  const library = fileURLToPath(new URL("../package/index.js", import.meta.url));
  const script = `new (require(${JSON.stringify(library)}).Tenure)().leader("a").catch(() => process.exit());`;
  for (const variables of [{}, { HTTP_PROXY: url }]) {
    const env = { TENURE_URL: url, TENURE_DATA: directory, DO_NOT_TRACK: "1", ...variables };
    await run(BUN, ["--no-install", "--eval", script], { env });
  }
  assert.deepEqual(keys, ["Bearer local", undefined]);
});

test("authority forbids plain HTTP, except on loopback", async () => {
  await createCertificate("ca");
  const cases: [ClientOptions, NodeJS.ProcessEnv][] = [
    [{ tls: { ca: readFileSync(file("ca")) } }, {}],
    [{}, { TENURE_CA: file("ca") }],
  ];
  for (const [options, variables] of cases) {
    const read = (url: string) => () => readSettings({ ...options, url }, variables);
    assert.throws(read("https://a.invalid,HTTP://b.invalid:7420/secret"), / http:..b.invalid:7420 is not encrypted/);
    assert.throws(read("http://a.invalid"), /^TypeError: http:..a.invalid:80 is not encrypted/);
    assert.doesNotThrow(read("https://a.invalid,http://LOCALHOST,http://127.0.0.2,http://[::1]"));
  }
});

test("home comes from the variable, then from the user database, or there is none", (t) => {
  const original = process.env.HOME;
  const userInfo = t.mock.method(os, "userInfo", () => ({ homedir: directory }));
  syncBuiltinESMExports();
  t.after(() => {
    t.mock.restoreAll();
    syncBuiltinESMExports();
    if (original !== undefined) process.env.HOME = original;
  });
  writeFileSync(file("key-at-home"), "at-home");
  const variables = { TENURE_API_KEY_FILE: "~/key-at-home" };
  process.env.HOME = file("elsewhere");
  assert.throws(() => keyOf({}, variables), /ENOENT/);
  process.env.HOME = "";
  assert.equal(keyOf({}, variables), "at-home");

  userInfo.mock.mockImplementation(() => ({ homedir: "" }));
  assert.throws(() => keyOf({}, { TENURE_API_KEY_FILE: `~${file("key-at-home")}` }), /ENOENT/);
  userInfo.mock.mockImplementation(() => assert.fail("the user has no entry"));
  assert.equal(keyOf({}, { TENURE_DATA: "~" }), undefined);

  delete process.env.HOME;
  const homedir = t.mock.method(os, "homedir", () => directory);
  syncBuiltinESMExports();
  assert.equal(keyOf({}, variables), "at-home");
  homedir.mock.mockImplementation(() => assert.fail("the user has no entry"));
  assert.equal(keyOf({}, { TENURE_DATA: "~" }), undefined);
});

test("wrong setting is named, without its secret", () => {
  writeFileSync(file("empty"), "\n");
  const TENURE_URL = "https://a.invalid";
  const cases: [NodeJS.ProcessEnv, RegExp, ClientOptions?][] = [
    [{ TENURE_URL: "postgres://user:hunter2@a.invalid/db" }, /postgres: is not supported/],
    [{ TENURE_URL: "unix:/tenure.sock" }, /unix: is not supported/],
    [{ TENURE_URL: "http://a.invalid?key=hunter2" }, /only parameter/],
    [{ TENURE_URL: "http://a.invalid?prefix=a&prefix=hunter2" }, /only parameter/],
    [{ TENURE_URL: "http://a.invalid?prefix=a,http://b.invalid?prefix=b" }, /same prefix/],
    [{ TENURE_URL: "http://a.invalid?prefix=%C3" }, /percent-encoded/],
    [{ TENURE_URL: "http://a.invalid?prefix=%00" }, /percent-encoded/],
    [{ TENURE_URL: "http://user:hunter2@a.invalid" }, /password/],
    [{ TENURE_URL: "http://user:hunter2@" }, /TENURE_URL/],
    [{ TENURE_PROXY: "socks5://user:hunter2@a.invalid" }, /TENURE_PROXY/],
    [{ TENURE_API_KEY: "hunter2\r\nA: 1" }, /TENURE_API_KEY/],
    [{ TENURE_API_KEY_FILE: "hunter2" }, /TENURE_API_KEY_FILE.*ENOENT/],
    [{ TENURE_API_KEY_FILE: file("empty") }, /empty/],
    [{ TENURE_HEADERS: "hunter2" }, /TENURE_HEADERS/],
    [{ TENURE_HEADERS: "Authorization: hunter2" }, /sets Authorization/],
    [{ TENURE_CONNECT_TIMEOUT: "hunter2" }, /TENURE_CONNECT_TIMEOUT/],
    [{ TENURE_URL: "hunter2" }, /TENURE_URL/],
    [{ TENURE_URL: "hunter2:x@a.invalid" }, /must begin with/],
    [{ TENURE_URL, TENURE_KEY: "hunter2".repeat(50) }, /TENURE_KEY.*ENAMETOOLONG/],
    [{ TENURE_URL }, /invalid.*must be of type/, { tls: { cert: 20_250_102 as never, key: "a" } }],
    [{ TENURE_URL, TENURE_CA: file("empty") }, /TENURE_CA/],
    [{ TENURE_URL, TENURE_CERT: file("empty") }, /together/],
    [{ TENURE_URL, TENURE_CERT: file("empty"), TENURE_KEY: file("empty") }, /TENURE_CERT.*invalid/],
  ];
  for (const [variables, message, options = {}] of cases) {
    const isRight = (error: Error) => message.test(error.message) && !/hunter2|20250102/.test(inspect(error));
    assert.throws(() => readSettings(options, variables), isRight, String(message));
  }
  assert.throws(() => readSettings({ sessionTtl: 15 }, {}), /sessionTtl/);
  assert.throws(() => readSettings({ headers: { A: "1\r\nB: 2" } }, {}), /headers/);
  assert.throws(() => readSettings("http://a.invalid" as never, {}), /options/);
});

/** The causes of so many attempts in a row. */
async function failRepeatedly(options: ClientOptions, count: number): Promise<string[]> {
  const servers = new Servers(readSettings(options, {}).access, () => {});
  const messages: string[] = [];
  while (messages.length < count) {
    const outcome = await inForeground(servers.send(calls.view("a")));
    assert.equal(outcome.kind, "failed");
    messages.push(outcome.error.message);
  }
  return messages;
}

test("refused client certificate is named at each attempt", async (t) => {
  const { server, url } = await startWithTls();
  await createCertificate("expired", ...LEAF);
  await run("openssl", ["x509", "-in", file("expired"), ...signedBy("ca"), "-days", "0", "-out", file("expired")]);
  await createCertificate("other-ca");
  await createCertificate("foreign", ...signedBy("other-ca"), ...LEAF);
  const { validTo } = new X509Certificate(readFileSync(file("expired")));
  await eventually(() => Date.now() > Date.parse(validTo) + 1000);

  const refused = [tlsOf("expired"), tlsOf("foreign"), { ...tlsOf("foreign"), maxVersion: "TLSv1.2" as const }];
  for (const tls of refused) {
    for (const message of await failRepeatedly({ url, tls }, 24)) assert.match(message, /TENURE_CERT/);
  }
  const locks = server.client(t, { url, tls: refused[0], connectTimeout: 1000 });
  await eventually(async () => {
    const error = await locks.tryLock("a").catch((error) => error);
    assert.equal(error.name, "UnavailableError");
    return error.message.includes("TENURE_CERT");
  });

  const library = fileURLToPath(new URL("../package/index.js", import.meta.url));
  const script = `const { Tenure } = require(${JSON.stringify(library)});
    new Tenure({ logger: { warn(message) { console.log(message); process.exit(); } } }).lock("a");`;
  const files = { TENURE_CA: file("ca"), TENURE_CERT: file("expired"), TENURE_KEY: file("expired.key") };
  const env = { ...server.variables, ...files, TENURE_URL: url, DO_NOT_TRACK: "1" };
  assert.match((await run(BUN, ["--no-install", "--eval", script], { env })).stdout, /TENURE_CERT/);
});

test("closed connection points to the client certificate only if one was sent or required", async () => {
  await createCertificate("ca");
  await createCertificate("leaf", ...signedBy("ca"), ...LEAF);
  const tls = tlsOf("leaf");
  const closeAtRequest = (socket: Socket) => socket.once("data", () => socket.destroy());
  const isNamed = async (listener: Listener, tls: ConnectionOptions) => {
    const url = (await listen(listener.unref())).replace("http://127.0.0.1", "https://localhost");
    return (await failRepeatedly({ url, tls }, 1)).join().includes("TENURE_CERT");
  };
  assert.equal(await isNamed(createTlsServer(tls, closeAtRequest), tls), true);
  assert.equal(await isNamed(createTlsServer(tls, closeAtRequest), { ca: tls.ca }), false);
  assert.equal(await isNamed(createTlsServer({ ...tls, requestCert: true }), { ca: tls.ca }), true);
  assert.equal(await isNamed(createServer(closeAtRequest), tls), false);
});

test("TLS verifies the authority and the host name, presents a certificate, and passes a proxy", async (t) => {
  const { server, url } = await startWithTls();
  await assert.rejects(server.client(t, { url }).lock("a"), { name: "UnavailableError", message: /certificate/ });
  const tls = tlsOf("leaf");
  await assert.rejects(server.client(t, { tls }).lock("a"), /does not match/);
  await server.client(t, { url, tls }).withLock("a", () => {});
  const tunnels = new Set<unknown>();
  const proxy = http.createServer().on("connect", (request, socket: Socket) => {
    tunnels.add(request.url);
    socket.unref().write("HTTP/1.1 200 OK\r\n\r\n");
    pipeline(socket, connect(Number(new URL(url).port), "127.0.0.1").unref(), socket, () => {});
  });
  const proxyUrl = await listen(proxy.unref());
  await server.client(t, { url, tls, proxy: proxyUrl }).withLock("a", () => {});
  assert.deepEqual([...tunnels], [new URL(url).host]);
  await assert.rejects(server.client(t, { tls, proxy: proxyUrl }).lock("a"), /does not match/);
  Object.assign(process.env, { TENURE_CA: file("ca"), TENURE_CERT: file("leaf"), TENURE_KEY: file("leaf.key") });
  await server.client(t, { url }).withLock("a", () => {});
});

test("usual variables choose a proxy only with NODE_USE_ENV_PROXY", () => {
  const HTTP_PROXY = "http://proxy.invalid";
  const proxies = (variables: NodeJS.ProcessEnv) =>
    readSettings({ url: "http://x.a.invalid,http://ba.invalid" }, { HTTP_PROXY, ...variables }).access.addresses.map(
      ({ proxy }) => proxy,
    );
  assert.deepEqual(proxies({}), [undefined, undefined]);
  assert.deepEqual(proxies({ NODE_USE_ENV_PROXY: "1", no_proxy: "b, .a.invalid" }), [undefined, HTTP_PROXY]);
});

test("thread does not connect without the caller's agent or check, unless it is asked to", () => {
  const agent = new http.Agent();
  const cases = [{}, { agent }, { tls: { checkServerIdentity: () => undefined } }, { agent, renewInThread: true }];
  assert.deepEqual(
    cases.map((options) => readSettings(options, {}).renewInThread),
    [true, false, false, true],
  );
});
