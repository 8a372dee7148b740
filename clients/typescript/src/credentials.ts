import { readFileSync } from "node:fs";
import { type ConnectionOptions, createSecureContext } from "node:tls";
import { demand } from "./arguments.js";
import { now } from "./clock.js";

const TLS_AGE_MAX_MS = 1000;

type TlsFiles = Partial<Record<"ca" | "cert" | "key", string>>;

/** The API key and the certificates, and the files that they come from. */
export interface Secrets {
  key: string | undefined;
  keyFile: string | undefined;
  tls: ConnectionOptions;
  tlsFiles: TlsFiles;
}

/** Reads secrets again when their files may have changed. A file that is not usable leaves the old value. */
export class Credentials {
  readonly secrets: Secrets;
  #acceptedKey: string | undefined;
  #tlsReadAt = now();

  constructor(secrets: Secrets) {
    this.secrets = { ...secrets };
  }

  get tls(): ConnectionOptions {
    if (now() - this.#tlsReadAt > TLS_AGE_MAX_MS) this.reloadTls();
    return this.secrets.tls;
  }

  reloadTls(): void {
    const { tls, tlsFiles } = this.secrets;
    this.#tlsReadAt = now();
    if (Object.values(tlsFiles).some(Boolean)) this.secrets.tls = attempt(() => readTls(tls, tlsFiles)) ?? tls;
  }

  accept(key: string | undefined): void {
    this.#acceptedKey = key;
  }

  /** Returns whether the file has another key than the refused one. */
  replaceKey(refused: string | undefined): boolean {
    const { keyFile } = this.secrets;
    const key = keyFile && attempt(() => readKey(keyFile));
    const isNew = key !== undefined && key !== refused;
    // Only its refusal shows that a key was half written.
    this.secrets.key = isNew ? key : (this.#acceptedKey ?? refused);
    return isNew;
  }
}

export function readKey(path: string): string {
  // `trim` also removes a byte order mark.
  const key = readFile("TENURE_API_KEY_FILE", path)
    .trim()
    .split(/[\r\n]/)[0]
    ?.trim();
  demand(key, "TENURE_API_KEY_FILE: the file must contain an API key, but is empty");
  demand(/^[ -~]*$/.test(key), "TENURE_API_KEY_FILE: the key must be printable ASCII");
  return key;
}

export function readTls(options: ConnectionOptions, files: TlsFiles): ConnectionOptions {
  const tls = { ...options };
  for (const option of ["ca", "cert", "key"] as const) {
    if (files[option]) tls[option] = readFile(`TENURE_${option.toUpperCase()}`, files[option]);
  }
  demand(
    typeof tls.ca !== "string" || isWholePem(tls.ca),
    "tls.ca (TENURE_CA) must contain a complete certificate in PEM format",
  );
  demand(tls.cert !== "" || !files.cert, "TENURE_CERT: the file must contain a certificate, but is empty");
  demand(!tls.cert === !tls.key, "tls.cert and tls.key (TENURE_CERT, TENURE_KEY) must be set together");
  try {
    if (tls.cert || tls.pfx) createSecureContext({ ...tls, ca: [] });
  } catch (cause) {
    // After this word, Node quotes a value of the wrong type, such as a passphrase that is a number.
    const [why, value] = `${cause}`.split(" Received ");
    const message = `the client certificate or key in tls (TENURE_CERT, TENURE_KEY) is invalid: ${why}`;
    throw new TypeError(message, value ? {} : { cause });
  }
  return tls;
}

function isWholePem(text: string): boolean {
  return (
    text.includes("CERTIFICATE-----") && /-----END [A-Z0-9 ]+-----/.test(text.slice(text.lastIndexOf("-----BEGIN")))
  );
}

function readFile(variable: string, path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch (error) {
    // Without the path, which can be a key in the wrong variable.
    throw new TypeError(`${variable} must be the path of a readable file: ${(error as NodeJS.ErrnoException).code}`);
  }
}

function attempt<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch {
    return undefined;
  }
}
