import { parse } from './json.js'

// session is who uses this page. wanted: the cluster has users, and nobody has logged in.
export const session = $state({ user: '', node: '', version: '', ports: null, wanted: false, message: '' })

// Failure is what the cluster answers instead.
export class Failure extends Error {
  constructor(f) {
    super(f.message)
    Object.assign(this, f)
  }
}

const largest = 64 << 20 // bytes of a request, as the node takes them

const tooLarge = (text) => text.length > largest || (text.length > largest / 3 && new Blob([text]).size > largest)

// ask has the node do an operation with the rights of this page's user.
export async function ask(operation, request = {}, signal) {
  const body = JSON.stringify(request)
  if (tooLarge(body)) throw new Failure({ code: 0, name: 'too_large', message: 'The request is larger than 64 MiB, the dashboard’s limit. Use the command line instead.' })
  let response, answer
  try {
    response = await fetch('/ui/api/' + operation, {
      method: 'POST',
      headers: { 'Content-Type': 'application/json' },
      body,
      signal,
    })
    answer = parse(await response.text())
  } catch (e) {
    if (e.name === 'AbortError') throw e
    throw new Failure({ code: 0, name: 'unreachable', message: 'This node is not responding. Open the dashboard on another node.' })
  }
  if (!answer.error) {
    if (session.wanted) {
      // Somebody has logged in since the refusal, maybe while it was on its way, or on another page.
      session.wanted = false
      hello().catch(() => {})
    }
    return answer.ok
  }
  if (response.status === 401) {
    session.wanted = true
    session.message = answer.error.message
  }
  throw new Failure(answer.error)
}

export async function hello() {
  Object.assign(session, await ask('hello'))
}

export async function logout() {
  await fetch('/logout', { method: 'POST' })
  location.reload() // and forget what was seen
}
