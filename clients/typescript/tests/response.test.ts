import assert from "node:assert/strict";
import { test } from "node:test";
import { backoffMs } from "../src/clock.js";
import { parseResponse } from "../src/response.js";

const BODY = '{"note":"größe"}';
const BYTES = Buffer.from(BODY).toString("latin1");
const SIZED = `HTTP/1.1 200 OK\r\ncOnTeNt-LeNgTh: ${BYTES.length}\r\n\r\n${BYTES}`;
// The first chunk ends inside a character.
const CHUNKS = `c;x=y\r\n${BYTES.slice(0, 12)}\r\n6\r\n${BYTES.slice(12)}\r\n0\r\n`;
const CHUNKED = `HTTP/1.1 200 OK\r\nTransfer-Encoding: Chunked\r\n\r\n${CHUNKS}`;
const RESPONSES = [
  SIZED,
  `HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: <a>\r\n\r\n${SIZED}`,
  SIZED.replace("\r\n", "\r\nX-Content-Length: 1\r\nProxy-Connection: close\r\n"),
  `${CHUNKED}\r\n`,
  `${CHUNKED}Trailer: 1\r\n\r\n`,
];

test("response is complete with its last byte, and not before", () => {
  for (const input of RESPONSES) {
    assert.deepEqual(parseResponse(input, false), { status: 200, body: BODY, isReusable: true });
    for (let end = 0; end < input.length; end++) assert.equal(parseResponse(input.slice(0, end), true), undefined);
  }
});

test("connection is not reused after close, HTTP/1.0, extra bytes or a body until the end", () => {
  const last = { status: 200, body: BODY, isReusable: false };
  const closing = [SIZED.replace("\r\n", "\r\nCONNECTION: Close\r\n"), SIZED.replace("1.1", "1.0"), `${SIZED}x`];
  for (const input of closing) assert.deepEqual(parseResponse(input, false), last);
  assert.equal(parseResponse(`HTTP/1.1 200 OK\r\n\r\n${BYTES}`, false), undefined);
  assert.deepEqual(parseResponse(`HTTP/1.1 200 OK\r\n\r\n${BYTES}`, true), last);
});

test("invalid or endless response is rejected", () => {
  assert.throws(() => parseResponse("SSH-2.0\r\n\r\n", false), /not HTTP/);
  assert.throws(() => parseResponse("HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n", false), /length/);
  assert.throws(() => parseResponse(CHUNKED.replace("c;", "-c;"), false), /chunk/);
  assert.throws(() => parseResponse("x".repeat(5 << 20), false), /more than/);
});

test("damaged responses cause only the parser's own errors", (t) => {
  let state = Number(process.env.SEED ?? 1 + Math.floor(Math.random() * 1e9));
  t.diagnostic(`SEED=${state}`);
  const random = (bound: number) => {
    state = (state * 48271) % 2147483647;
    return state % bound;
  };
  const pieces = ["", "\r\n", "\r\n\r\n", "0", "-", "ffffffffffffffffff", ";", ":", " ", "\xff", "\0"];
  for (let round = 0; round < 20_000; round++) {
    let input = RESPONSES[random(RESPONSES.length)] as string;
    for (let edits = 1 + random(3); edits > 0; edits--) {
      const at = random(input.length);
      input = input.slice(0, at) + pieces[random(pieces.length)] + input.slice(at + random(4));
    }
    try {
      const response = parseResponse(input, random(2) === 0);
      assert.ok(!response || (response.status >= 200 && response.body.length < input.length));
    } catch (error) {
      assert.match(String(error), /^Error: the response /, JSON.stringify(input));
    }
  }
});

test("pauses double up to a second, with jitter", () => {
  const pauses = [backoffMs(0, 0), backoffMs(0, 1), backoffMs(1, 1), backoffMs(5, 1), backoffMs(5000, 0)];
  assert.deepEqual(pauses, [25, 50, 100, 1000, 500]);
});
