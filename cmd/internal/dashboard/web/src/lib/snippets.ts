// The code with which each client connects.
import { shellWord } from './command.js'

/** Returns the snippets of the SDKs, for a connection string of the native protocol. */
export function sdkSnippets(url: string): Record<string, string> {
  const quoted = JSON.stringify(url)
  return {
    TypeScript: `import { connect } from "impossibledb";\n\nconst db = await connect(${quoted});`,
    Python: `from impossibledb import Client\n\ndb = Client(${quoted})`,
    Go: `import "github.com/impossibledb/idb/client"\n\ndb, err := client.Dial(ctx, ${quoted})`,
    Rust: `use impossibledb::Client;\n\nlet db = Client::connect(${quoted}).await?;`,
  }
}

/** Reports whether a user is an API key or belongs to a provider, and so has no password. */
export const usesToken = (user: string): boolean => user.startsWith('key/') || user.includes(':')

export function curlSnippet(origin: string, user: string, clientCertificate: boolean): string {
  const words = ['curl']
  if (origin.startsWith('https:')) words.push('--cacert CA_FILE')
  if (clientCertificate) words.push('--cert CERT_FILE --key KEY_FILE')
  if (usesToken(user)) words.push('--oauth2-bearer "$(cat TOKEN_FILE)"')
  else if (user) words.push('--user', shellWord(user))
  return [...words, shellWord(`${origin}/v1/collections`)].join(' ')
}
