// Encryption of values and documents (docs/field-encryption.md).

import { concat, toHex, toUtf8 } from "../bytes.js";
import type { Cluster } from "../cluster.js";
import type { Collection } from "../collection.js";
import { type Decoder, encode } from "../documents.js";
import { errorOf } from "../errors.js";
import { Code } from "../messages_gen.js";
import { Reader, setField, Writer } from "../msgpack.js";
import type { Document } from "../types.js";
import { Extension, isObject, Opaque } from "../values.js";
import { type DataKey, keyIdOf } from "./cipher.js";
import { type FieldEncryptionOptions, type KeyDocument, KeyVault } from "./vault.js";

const SUBTYPE = 0xec;
/** A path with an empty name, an array position or an operator, which would encrypt nothing. */
const BAD_PATH = /(^|\.)(\d*|\$[^.]*)(\.|$)/;

/** The mode of each field to encrypt, by dotted path. A path through an array applies to all elements. */
export type EncryptedFields = Readonly<Record<string, "deterministic" | "randomized">>;

/** Encrypts and decrypts values with the data keys of one key vault. A ciphertext is an `Opaque`. */
export class FieldEncryption extends KeyVault {
  /** @internal */
  constructor(
    vault: Collection<KeyDocument>,
    cluster: Cluster,
    private readonly decoder: Decoder,
    options: FieldEncryptionOptions,
  ) {
    super(vault, cluster, options);
  }

  /** Returns a randomized ciphertext. It creates the data key if necessary. */
  async encrypt(keyName: string, value: unknown): Promise<Opaque> {
    return seal(await this.key("_id", keyName, true), value);
  }

  /** Returns the ciphertext of a value in the field with this path. It creates the data key if necessary. */
  async encryptDeterministic(keyName: string, field: string, value: unknown): Promise<Opaque> {
    return seal(await this.key("_id", keyName, true), value, field);
  }

  /** Like `encryptDeterministic`, for an equality filter. It never creates a key. */
  async filterValue(keyName: string, field: string, value: unknown): Promise<Opaque> {
    if (value === undefined) throw errorOf(Code.BadQuery, `the value of ${field} is undefined`);
    return seal(await this.key("_id", keyName), value, field);
  }

  /** Returns a copy with those of the fields encrypted that it has. It creates the data key if necessary. */
  async encryptDocument(keyName: string, fields: EncryptedFields, document: object): Promise<Document> {
    const modes = new Map(Object.entries(fields));
    for (const [path, mode] of modes) {
      if (BAD_PATH.test(path) || (mode !== "deterministic" && mode !== "randomized")) {
        throw errorOf(Code.BadRequest, `field "${path}": want a path without array positions, and a mode`);
      }
    }
    if (!isObject(document)) throw errorOf(Code.BadDocument, "a document must be an object");
    encode(document, Code.BadDocument); // rejects a cycle
    const key = await this.key("_id", keyName, true);
    const encrypt: Replacer = (value, path) => {
      const mode = value === undefined ? undefined : modes.get(path);
      return mode && seal(key, value, mode === "deterministic" ? path : undefined);
    };
    return (await rewrite(document, "", encrypt)) as Document;
  }

  async decrypt<R = unknown>(ciphertext: unknown): Promise<R> {
    if (!isCiphertext(ciphertext)) throw errorOf(Code.BadCiphertext, "the value is not encrypted");
    const bytes = ciphertext.bytes.subarray(1);
    const key = await this.key("keyId", keyIdOf(bytes));
    return this.decoder.value(await key.open(bytes));
  }

  /** Returns a copy with all ciphertexts decrypted. */
  async decryptDocument<R = Document>(document: object): Promise<R> {
    return (await rewrite(document, "", (value) => (isCiphertext(value) ? this.decrypt(value) : undefined))) as R;
  }
}

function isCiphertext(value: unknown): value is Opaque {
  return value instanceof Opaque && value.extension === Extension.Binary && value.bytes[0] === SUBTYPE;
}

/** Encrypts a value, deterministically if there is a field. */
async function seal(key: DataKey, value: unknown, field?: string): Promise<Opaque> {
  const plaintext = encode(value, Code.BadDocument);
  const sealed =
    field === undefined ? key.sealRandomized(plaintext) : key.sealDeterministic(field, normalize(plaintext));
  return new Opaque(Extension.Binary, concat([Uint8Array.of(SUBTYPE), await sealed]));
}

let normalizer: Writer | undefined;

/** Gives equal values one encoding: whole numbers as the shortest integer, and fields in order of their UTF-8. */
function normalize(plaintext: Uint8Array): Uint8Array {
  normalizer ??= new Writer();
  writeNormalized(normalizer, new Reader(plaintext).value());
  return normalizer.take();
}

function writeNormalized(writer: Writer, value: unknown): void {
  const isWhole = typeof value === "number" && Number.isInteger(value) && value >= -(2 ** 63) && value < 2 ** 63;
  if (isWhole || typeof value === "bigint") writer.integer(value);
  else if (Array.isArray(value)) {
    writer.arrayHeader(value.length);
    for (const element of value) writeNormalized(writer, element);
  } else if (isObject(value)) {
    const fields = Object.keys(value).map((name) => ({ name, order: toHex(toUtf8(name)) }));
    writer.mapHeader(fields.length);
    for (const { name } of fields.sort((a, b) => (a.order < b.order ? -1 : 1))) {
      writer.string(name);
      writeNormalized(writer, value[name]);
    }
  } else writer.value(value);
}

/** Returns the replacement of a value, or undefined to keep it. */
type Replacer = (value: unknown, path: string) => Promise<unknown> | undefined;

async function rewrite(value: unknown, path: string, replace: Replacer): Promise<unknown> {
  const replacement = replace(value, path);
  if (replacement) return replacement;
  if (Array.isArray(value)) return Promise.all(value.map((element) => rewrite(element, path, replace)));
  if (!isObject(value)) return value;
  const copy = {};
  for (const [name, field] of Object.entries(value)) {
    setField(copy, name, await rewrite(field, path ? `${path}.${name}` : name, replace));
  }
  return copy;
}
