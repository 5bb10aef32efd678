// Serves Better Auth, and the same /login and /logout as idb dev --test-users.
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { toNodeHandler } from "better-auth/node";
import { auth, issuer, setting } from "./auth.js";

// Tokens are sent only to this address.
const appUrl = new URL("/", setting("APP_URL")).href;

/** @type {(name: string, type: string) => Promise<Response>} */
async function file(name, type) {
  const text = await readFile(new URL(`src/${name}`, import.meta.url), "utf8");
  return new Response(text, { headers: { "Content-Type": type, "X-Frame-Options": "DENY" } });
}

/** @type {(request: Request) => Promise<Response>} */
async function route(request) {
  const { pathname, searchParams } = new URL(request.url);
  const { headers } = request;
  if ((searchParams.get("redirect_uri") ?? appUrl) !== appUrl) {
    return new Response(`redirect_uri must be ${appUrl}`, { status: 400 });
  }
  switch (pathname) {
    case "/.well-known/openid-configuration": // idb finds the signing keys here.
      return Response.json({ issuer, jwks_uri: `${issuer}/api/auth/jwks` });
    case "/login": {
      if (!(await auth.api.getSession({ headers }))) return file("login.html", "text/html");
      const { token } = await auth.api.getToken({ headers });
      const reply = new URLSearchParams({ token, state: searchParams.get("state") ?? "" });
      return Response.redirect(`${appUrl}#${reply}`, 303);
    }
    case "/logout":
      await auth.api.signOut({ headers });
      return Response.redirect(appUrl, 303);
    case "/login.js":
      return file("login.js", "text/javascript");
    case "/style.css":
      return file("style.css", "text/css");
    default:
      return auth.handler(request);
  }
}

const handle = toNodeHandler(route);
const server = createServer(async (request, response) => {
  try {
    await handle(request, response);
  } catch (error) {
    console.error(error);
    response.statusCode = 500;
    response.end();
  }
});
server.listen(Number(process.env.PORT ?? 3001), "127.0.0.1", () => console.log(`ready at ${issuer}`));
