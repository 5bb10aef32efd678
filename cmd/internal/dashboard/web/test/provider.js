// A real OpenID Connect provider in a process of its own. Any name logs in, and is in the group staff.
import { fork } from 'node:child_process'
import { generateKeyPairSync } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'

// startProvider returns the issuer. Its host is localhost, which is another site than the nodes' 127.0.0.1.
// Access tokens have the audience urn:idb, and ID tokens that of the client, idb.
export async function startProvider(t, { redirects, seconds = 3600 }) {
  const child = fork(new URL(import.meta.url), [JSON.stringify({ redirects, seconds })], { execArgv: [], stdio: ['ignore', 'ignore', 'inherit', 'ipc'] })
  t.after(() => child.kill())
  const [issuer] = await once(child, 'message', { signal: AbortSignal.timeout(60000) })
  return issuer
}

export async function signIn(page, name) {
  await page.getByLabel('Account').fill(name)
  await page.getByRole('button', { name: 'Sign in' }).click()
}

// The provider's own pages load fonts from the internet.
const html = (body) => `<!doctype html><html lang="en"><title>Provider</title>${body}`

async function serve({ redirects, seconds }) {
  const { default: Provider } = await import('oidc-provider')
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const issuer = `http://localhost:${server.address().port}`
  const provider = new Provider(issuer, {
    clients: [{
      client_id: 'idb', token_endpoint_auth_method: 'none', redirect_uris: redirects,
      grant_types: ['authorization_code', 'refresh_token', 'urn:ietf:params:oauth:grant-type:device_code'],
    }],
    jwks: { keys: [generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ format: 'jwk' })] },
    cookies: { keys: ['for tests'] },
    claims: { openid: ['sub', 'realm_access'] },
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, realm_access: { roles: ['staff'] } }) }),
    extraTokenClaims: () => ({ realm_access: { roles: ['staff'] } }),
    clientBasedCORS: () => true,
    ttl: { AccessToken: seconds, IdToken: seconds, DeviceCode: 600, Grant: 3600, Interaction: 600, RefreshToken: 3600, Session: 3600 },
    renderError: (ctx, out) => { ctx.body = out },
    features: {
      devInteractions: { enabled: false },
      revocation: { enabled: true },
      resourceIndicators: {
        defaultResource: () => 'urn:idb',
        useGrantedResource: () => true,
        getResourceServerInfo: () => ({ scope: '', accessTokenFormat: 'jwt' }),
      },
      deviceFlow: {
        enabled: true,
        userCodeInputSource: (ctx, form) => { ctx.body = html(form) },
        userCodeConfirmSource: (ctx, form) => { ctx.body = html(`${form}<button form="op.deviceConfirmForm">Confirm</button>`) },
        successSource: (ctx) => { ctx.body = html('<h1>Done</h1>') },
      },
    },
  })
  const callback = provider.callback()
  server.on('request', async (request, response) => {
    const url = new URL(request.url, issuer)
    if (!url.pathname.startsWith('/interaction/')) return callback(request, response)
    const accountId = url.searchParams.get('account')
    if (!accountId) {
      return response.setHeader('Content-Type', 'text/html').end(html('<form><label>Account <input name="account"></label><button>Sign in</button></form>'))
    }
    const { params } = await provider.interactionDetails(request, response)
    const grant = new provider.Grant({ accountId, clientId: 'idb' })
    grant.addOIDCScope(params.scope)
    await provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } })
  })
  process.on('disconnect', () => process.exit())
  process.send(issuer)
}

if (process.argv[1] === new URL(import.meta.url).pathname) await serve(JSON.parse(process.argv[2]))
