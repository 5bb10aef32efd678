// The browser's side of a login. The token is in a cookie, so that a server can act as the user too.

const COOKIE = "lists-token";

// A logout also ends the other tabs. Next.js loads this file on its server too.
globalThis.window?.addEventListener("storage", ({ key }) => key === "logout" && location.reload());

/** @param {string} loginUrl */
export function logIn(loginUrl) {
  const state = crypto.randomUUID();
  sessionStorage.setItem("login-state", state);
  location.assign(`${loginUrl}/login?${new URLSearchParams({ redirect_uri: `${location.origin}/`, state })}`);
}

/** Stores the token from the login page, and reports whether there was one. */
export function finishLogin() {
  const reply = new URLSearchParams(location.hash.slice(1));
  const token = reply.get("token");
  if (!token) return false;
  history.replaceState(null, "", location.pathname);

  // Without this check, a link could log its reader in to the account of its author.
  const state = sessionStorage.getItem("login-state");
  if (!state || state !== reply.get("state")) return false;
  sessionStorage.removeItem("login-state");
  setCookie(token, claimsOf(token).exp);
  return true;
}

/** @param {string} loginUrl */
export function logOut(loginUrl) {
  setCookie("", 0);
  localStorage.setItem("logout", crypto.randomUUID());
  location.assign(`${loginUrl}/logout?${new URLSearchParams({ redirect_uri: `${location.origin}/` })}`);
}

/** @returns {string | undefined} */
export function currentToken() {
  return document.cookie.match(`(?:^|; )${COOKIE}=([^;]+)`)?.[1];
}

/**
 * Decodes a token without verifying it. The database verifies it.
 * @param {string} token
 * @returns {{ sub: string, exp: number }}
 */
export function claimsOf(token) {
  try {
    const payload = atob(token.split(".")[1].replaceAll("-", "+").replaceAll("_", "/"));
    return JSON.parse(new TextDecoder().decode(Uint8Array.from(payload, (byte) => byte.charCodeAt(0))));
  } catch {
    return { sub: "", exp: 0 };
  }
}

/**
 * @param {string} token
 * @param {number} expiry in Unix seconds
 */
function setCookie(token, expiry) {
  const secure = location.protocol === "https:" ? "; Secure" : "";
  // biome-ignore lint/suspicious/noDocumentCookie: older browsers lack cookieStore
  document.cookie = `${COOKIE}=${token}; Path=/; SameSite=Lax; Expires=${new Date(expiry * 1000).toUTCString()}${secure}`;
}
