// The ciphertext format of docs/field-encryption.md, on WebCrypto.

import { concat, toHex, toUtf8 } from "../bytes.js";
import { errorOf } from "../errors.js";
import { Code } from "../messages_gen.js";

export const KEY_SIZE = 32;
const VERSION = 1;
const KEY_ID_SIZE = 16;
const HEADER_SIZE = 1 + KEY_ID_SIZE;
const NONCE_SIZE = 12;
const BLOCK_SIZE = 16;
const MIN_SIZE = HEADER_SIZE + NONCE_SIZE + BLOCK_SIZE + 16;

/** The keys that are derived from one key's material and name. */
export class DataKey {
  private constructor(
    private readonly header: Uint8Array<ArrayBuffer>,
    private readonly cipher: CryptoKey,
    private readonly nonceKey: Uint8Array,
  ) {}

  static async derive(name: string, material: Uint8Array): Promise<DataKey> {
    const derive = (purpose: string): Promise<Uint8Array<ArrayBuffer>> => mac(material, toUtf8(`${purpose}:${name}`));
    const header = concat([Uint8Array.of(VERSION), (await derive("id")).subarray(0, KEY_ID_SIZE)]);
    const cipher = await crypto.subtle.importKey("raw", await derive("cipher"), "AES-GCM", false, [
      "encrypt",
      "decrypt",
    ]);
    return new DataKey(header, cipher, await derive("nonce"));
  }

  get id(): string {
    return toHex(this.header.subarray(1));
  }

  sealRandomized(plaintext: Uint8Array): Promise<Uint8Array> {
    return this.seal(crypto.getRandomValues(new Uint8Array(NONCE_SIZE)), plaintext);
  }

  /** Repeats a nonce only for the same field and plaintext. */
  async sealDeterministic(field: string, plaintext: Uint8Array): Promise<Uint8Array> {
    const digest = await mac(await mac(this.nonceKey, toUtf8(field)), plaintext);
    return this.seal(digest.subarray(0, NONCE_SIZE), plaintext);
  }

  private async seal(iv: Uint8Array<ArrayBuffer>, plaintext: Uint8Array): Promise<Uint8Array> {
    const zeros = new Uint8Array(BLOCK_SIZE - 1 - (plaintext.length % BLOCK_SIZE));
    const padded = concat([plaintext, Uint8Array.of(0x80), zeros]);
    const sealed = await crypto.subtle.encrypt(
      { name: "AES-GCM", iv, additionalData: this.header },
      this.cipher,
      padded,
    );
    return concat([this.header, iv, new Uint8Array(sealed)]);
  }

  async open(ciphertext: Uint8Array): Promise<Uint8Array> {
    const additionalData = ciphertext.slice(0, HEADER_SIZE);
    const iv = ciphertext.slice(HEADER_SIZE, HEADER_SIZE + NONCE_SIZE);
    const sealed = ciphertext.slice(HEADER_SIZE + NONCE_SIZE);
    const padded = new Uint8Array(
      await crypto.subtle.decrypt({ name: "AES-GCM", iv, additionalData }, this.cipher, sealed).catch(damaged),
    );
    const end = padded.findLastIndex((byte) => byte !== 0);
    return padded[end] === 0x80 ? padded.subarray(0, end) : damaged();
  }
}

/** Checks the header of a ciphertext, and returns its key ID in hexadecimal. */
export function keyIdOf(ciphertext: Uint8Array): string {
  const [version = 0] = ciphertext;
  if (version > VERSION) {
    throw errorOf(Code.Unsupported, `the ciphertext has the newer format ${version} (upgrade the client)`);
  }
  if (version !== VERSION || ciphertext.length < MIN_SIZE) damaged();
  return toHex(ciphertext.subarray(1, HEADER_SIZE));
}

function damaged(): never {
  throw errorOf(Code.BadCiphertext, "the ciphertext is damaged");
}

async function mac(key: Uint8Array, message: Uint8Array): Promise<Uint8Array<ArrayBuffer>> {
  const hmac = await crypto.subtle.importKey("raw", key.slice(), { name: "HMAC", hash: "SHA-256" }, false, ["sign"]);
  return new Uint8Array(await crypto.subtle.sign("HMAC", hmac, message.slice()));
}
