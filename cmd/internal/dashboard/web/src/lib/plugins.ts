// Installed plugins, and the packages of the cluster's registries.

export interface Capabilities { read?: string[]; write?: string[]; hosts?: string[] }
export interface Setting { name: string; description?: string; default?: string; required?: boolean; secret?: boolean }
export interface Manifest { name: string; version: string; description?: string; license?: string; settings?: Setting[] }
export interface Release { manifest: Manifest; grant: Capabilities; origin: { registry?: string; publisher?: string } }
export interface Plugin { name: string; disabled: boolean; current: Release; previous?: Release; triggers?: { name: string; error?: string }[] }
export interface Offer { manifest: Manifest; publisher: string; sha256: string; advisory?: string; access: string; handlers: string[]; upgrade: boolean }
export interface Registry { name: string; location: string; error?: string; offers: Offer[]; advisories: Record<string, string> }

/** Returns one line for each capability. */
export const capabilityLines = ({ read = [], write = [], hosts = [] }: Capabilities): string[] => [
  ...read.map((name) => `read ${name}`),
  ...write.map((name) => `write ${name}`),
  ...hosts.map((name) => `call ${name}`),
]

/** Returns the flags of idb plugin install that grant exactly these capabilities. */
export const grantFlags = ({ read = [], write = [], hosts = [] }: Capabilities): string[] => [
  ...read.flatMap((name) => ['--allow-read', name]),
  ...write.flatMap((name) => ['--allow-write', name]),
  ...hosts.flatMap((name) => ['--allow-host', name]),
]
