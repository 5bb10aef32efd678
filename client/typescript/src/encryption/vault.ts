// Data keys: their documents in the key vault, their wrapping, and their cache.

import type { Cluster } from "../cluster.js";
import type { Collection } from "../collection.js";
import { errorOf, hasCode, messageOf } from "../errors.js";
import { Code, Kind } from "../messages_gen.js";
import { type Cursor, unlessMissing } from "../queries.js";
import type { Stored } from "../types.js";
import { DataKey, KEY_SIZE } from "./cipher.js";

const ALTER_CREATE = 1;
const VAULT_POLICY = { kind: "keyVault", body: Uint8Array.of(0x80) };
const MAX_CACHED_KEYS = 10_000;

/** Wraps and unwraps data keys, usually by calling a KMS. */
export interface MasterKey {
  /** Is stored with each data key, and selects the master key that unwraps it. */
  id: string;
  wrap(material: Uint8Array): Promise<Uint8Array>;
  unwrap(wrapped: Uint8Array): Promise<Uint8Array>;
}

/** Returns the master key of 32 random bytes. */
export async function localMasterKey(secret: Uint8Array): Promise<MasterKey> {
  if (!(secret instanceof Uint8Array) || secret.length !== KEY_SIZE) {
    throw errorOf(Code.BadMasterKey, `a master key must have ${KEY_SIZE} bytes`);
  }
  const key = await DataKey.derive("", secret);
  return { id: `local:${key.id}`, wrap: (material) => key.sealRandomized(material), unwrap: (data) => key.open(data) };
}

/** A document of the key vault. Its ID is the key's name. */
export interface KeyDocument {
  _id: string;
  keyId: string;
  masterKey: string;
  wrappedKey: Uint8Array;
}

export interface FieldEncryptionOptions {
  /** They unwrap data keys. The first one also wraps them. */
  masterKeys: readonly MasterKey[];
  /** The name of the key vault; "keyvault" by default. */
  vault?: string;
  /** How long a data key is used without reading it again, also if it was deleted; one minute by default. */
  cacheTtlMs?: number;
}

export class KeyVault {
  /** An entry exists while its key is loaded, so callers share the load, and `deleteKey` discards it. */
  private readonly cache = new Map<string, { expires: number; key: Promise<DataKey> }>();
  private readonly master: MasterKey;

  /** @internal */
  constructor(
    private readonly vault: Collection<KeyDocument>,
    private readonly cluster: Cluster,
    private readonly options: FieldEncryptionOptions,
  ) {
    const [master] = options.masterKeys;
    if (!master || options.masterKeys.some(({ id }) => !id)) {
      throw errorOf(Code.BadMasterKey, "at least one master key is needed, and each needs an id, wrap and unwrap");
    }
    this.master = master;
  }

  /** Creates the key vault and its index, unless they exist. It needs the manage permission. */
  async createVault(): Promise<void> {
    await this.cluster.write(Kind.Alter, { name: this.vault.name, action: ALTER_CREATE, policy: VAULT_POLICY }, {});
    await this.vault.createIndex({ keyId: 1 }, { wait: false });
  }

  /** Creates a data key, unless one has the name. Encryption does this at a name's first use. */
  async createKey(name: string): Promise<void> {
    if (typeof name !== "string") throw errorOf(Code.BadId, "the name of a data key must be a string");
    if (await this.vault.get(name)) return;
    // An ordinary collection would keep the key in its history and in backups.
    const request = { name: this.vault.name, policies: true };
    const [reply] = await this.cluster.read(Kind.Describe, request, this.cluster.operation({})).catch(unlessMissing);
    if (!reply?.descriptors[0]?.policies.some(({ kind }) => kind === VAULT_POLICY.kind)) {
      throw errorOf(Code.BadCollection, `${this.vault.name} is not a key vault (call createVault)`);
    }
    const document = await this.wrap(name, crypto.getRandomValues(new Uint8Array(KEY_SIZE)));
    await this.vault.insert(document).catch((error) => {
      if (!hasCode(error, Code.AlreadyExists)) throw error; // otherwise another client was first
    });
  }

  /** Returns the data keys in order of name. */
  listKeys(): Cursor<Stored<KeyDocument>> {
    return this.vault.find();
  }

  /** Makes all values of a data key unreadable: here at once, and for other clients when their caches expire. */
  async deleteKey(name: string): Promise<void> {
    try {
      await this.vault.delete(name);
    } catch (error) {
      throw hasCode(error, Code.NotFound, Code.CollectionNotFound) ? this.missing(name) : error;
    } finally {
      this.cache.clear();
    }
  }

  /** Wraps all data keys with the first master key, and returns how many it has changed. It can be repeated. */
  async rewrapKeys(): Promise<number> {
    let changed = 0;
    for await (const old of this.vault.find({ masterKey: { $ne: this.master.id } })) {
      const { _id, keyId, ...wrapping } = await this.wrap(old._id, await this.unwrap(old));
      // The filter skips a key that was deleted or replaced meanwhile.
      changed += (await this.vault.updateMany({ _id, keyId }, { $set: wrapping })).modified;
    }
    return changed;
  }

  /** @internal */
  protected key(by: "_id" | "keyId", value: string, create = false): Promise<DataKey> {
    const load = async (): Promise<DataKey> => {
      if (create) await this.createKey(value);
      const document = await this.vault.findOne({ [by]: { $eq: value } });
      if (!document) throw this.missing(value);
      return DataKey.derive(document._id, await this.unwrap(document));
    };
    const label = `${by}:${create}:${value}`;
    const cached = this.cache.get(label);
    if (cached && performance.now() < cached.expires) return cached.key;
    this.cache.delete(label);
    const [oldest] = this.cache.keys();
    if (oldest && this.cache.size >= MAX_CACHED_KEYS) this.cache.delete(oldest);
    const key = load();
    key.catch(() => this.cache.delete(label));
    this.cache.set(label, { expires: performance.now() + (this.options.cacheTtlMs ?? 60_000), key });
    return key;
  }

  private missing(label: string): Error {
    return errorOf(Code.DataKeyNotFound, `${this.vault.name} has no data key ${label} (it may have been deleted)`);
  }

  private async wrap(name: string, material: Uint8Array): Promise<KeyDocument> {
    const { id } = await DataKey.derive(name, material);
    const wrappedKey = await withMasterKey(this.master.id, `wrap the data key ${name}`, () =>
      this.master.wrap(material),
    );
    const document = { _id: name, keyId: id, masterKey: this.master.id, wrappedKey };
    await this.unwrap(document); // storing a key that cannot be unwrapped would lose its data
    return document;
  }

  private unwrap({ _id, keyId, masterKey, wrappedKey }: KeyDocument): Promise<Uint8Array> {
    return withMasterKey(masterKey, `unwrap the data key ${_id}`, async () => {
      const master = this.options.masterKeys.find(({ id }) => id === masterKey);
      if (!master) throw new Error("it is not configured");
      const material = await master.unwrap(wrappedKey);
      if ((await DataKey.derive(_id, material)).id !== keyId) throw new Error("the result is another key");
      return material;
    });
  }
}

async function withMasterKey(id: string, action: string, call: () => Promise<Uint8Array>): Promise<Uint8Array> {
  try {
    return await call();
  } catch (error) {
    throw errorOf(Code.BadMasterKey, `the master key ${id} cannot ${action}: ${messageOf(error)}`, error);
  }
}
