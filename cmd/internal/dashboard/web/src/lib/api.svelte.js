import { parse } from './json.js'

// session is who uses this page. wanted: the cluster has users, and nobody has logged in.
export const session = $state({ user: '', node: '', version: '', ports: null, model: '', wanted: false, message: '' })

// Failure is what the cluster answers instead.
export class Failure extends Error {
  constructor(f) {
    super(f.message)
    Object.assign(this, f)
  }
}

const largest = 64 << 20 // bytes of a request, as the node takes them

const tooLarge = (text) => text.length > largest || (text.length > largest / 3 && new Blob([text]).size > largest)

// send makes a request with the rights of this page's user, and returns the text of the response.
// failureIn finds the error in a response that has one.
async function send(path, init, failureIn) {
  if (tooLarge(init.body ?? '')) throw new Failure({ code: 0, name: 'too_large', message: 'The request is larger than 64 MiB, the dashboard’s limit. Use the command line instead.' })
  let response, text, failure
  try {
    response = await fetch(path, { ...init, headers: { 'Content-Type': 'application/json', ...init.headers } })
    text = await response.text()
    failure = response.ok ? null : failureIn(parse(text))
  } catch (e) {
    if (e.name === 'AbortError') throw e
    throw new Failure({ code: 0, name: 'unreachable', message: 'This node is not responding. Open the dashboard on another node.' })
  }
  if (!failure) {
    if (session.wanted) {
      // Somebody has logged in since the refusal, maybe while it was on its way, or on another page.
      session.wanted = false
      hello().catch(() => {})
    }
    return text
  }
  if (response.status === 401) {
    session.wanted = true
    session.message = failure.message
  }
  throw new Failure(failure)
}

// ask has the node do an operation that the HTTP API does not have.
export async function ask(operation, request = {}, signal) {
  return parse(await send('/ui/api/' + operation, { method: 'POST', body: JSON.stringify(request), signal }, (answer) => answer.error)).ok
}

// v1 calls the HTTP API.
export function v1(method, path, body, headers = {}, signal) {
  return send('/v1/' + path, { method, body, headers, signal }, (p) => ({ code: p.code, name: p.title, message: p.detail, version: p.version }))
}

export async function hello() {
  Object.assign(session, await ask('hello'))
}

export async function logout() {
  await fetch('/logout', { method: 'POST' })
  location.reload() // and forget what was seen
}
