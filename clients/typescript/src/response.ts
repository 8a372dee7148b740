const RESPONSE_BYTES_MAX = 4 * 1024 * 1024;

/** `isReusable`: the connection can carry another request. */
export type HttpResponse = { status: number; body: string; isReusable: boolean };

/**
 * Parses what a connection has received after a request, with one character for each byte (Latin-1). Returns nothing
 * while the response is incomplete, and throws if it is invalid or too long.
 */
export function parseResponse(input: string, hasEnded: boolean): HttpResponse | undefined {
  if (input.length > RESPONSE_BYTES_MAX) throw new Error(`the response has more than ${RESPONSE_BYTES_MAX} bytes`);
  const start = input.indexOf("\r\n\r\n") + 4;
  if (start < 4) return undefined;
  const head = input.slice(0, start);
  const rest = input.slice(start);
  const status = Number(/^HTTP\/1\.[01] ([1-9]\d\d)\b/.exec(head)?.[1]);
  if (!status) throw new Error("the response is not HTTP/1.1");
  if (status < 200) return parseResponse(rest, hasEnded);
  const parsed = status === 204 ? { content: "", bytes: 0 } : parseBody(head, rest, hasEnded);
  if (!parsed) return undefined;
  const isClosing = hasEnded || parsed.bytes < rest.length || /^HTTP\/1\.0|\nconnection:.*\bclose\b/i.test(head);
  const body = /[\x80-\xff]/.test(parsed.content) ? Buffer.from(parsed.content, "latin1").toString() : parsed.content;
  return { status, body, isReusable: !isClosing };
}

/** Returns the content, and how many bytes of the input it takes. */
function parseBody(head: string, input: string, hasEnded: boolean) {
  if (/\ntransfer-encoding:.*\bchunked\b/i.test(head)) return parseChunks(input);
  const length = /\ncontent-length:(.*)/i.exec(head)?.[1];
  if (length !== undefined && !/^\s*\d+\s*$/.test(length)) throw new Error("the response has an invalid length");
  const bytes = Number(length ?? (hasEnded ? input.length : Infinity));
  return bytes <= input.length ? { content: input.slice(0, bytes), bytes } : undefined;
}

function parseChunks(input: string): { content: string; bytes: number } | undefined {
  let content = "";
  for (let at = 0, lineEnd = input.indexOf("\r\n"); lineEnd >= 0; lineEnd = input.indexOf("\r\n", at)) {
    const size = Number(`0x${input.slice(at, lineEnd).split(";")[0]}`);
    if (Number.isNaN(size)) throw new Error("the response has an invalid chunk");
    // After the last chunk, trailers end with an empty line.
    const end = size === 0 ? input.indexOf("\r\n\r\n", at) : undefined;
    if (end !== undefined) return end < 0 ? undefined : { content, bytes: end + 4 };
    content += input.slice(lineEnd + 2, lineEnd + 2 + size);
    at = lineEnd + 2 + size + 2;
  }
  return undefined;
}
