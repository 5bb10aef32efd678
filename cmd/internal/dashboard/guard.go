package dashboard

import (
	"mime"
	"net/http"

	"github.com/impossibledb/idb/client/api"
)

// policy lets a page load what this node serves and nothing else. No page has inline scripts, and
// strings become markup only by way of Svelte's own templates.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'; " +
	"require-trusted-types-for 'script'; trusted-types svelte-trusted-html"

func protect(h http.Header) {
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("X-Frame-Options", "DENY")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
}

// sameOrigin refuses what a browser sends on behalf of another site.
var sameOrigin = http.NewCrossOriginProtection()

// guard refuses requests that no page of this node has sent. A page of another site cannot send
// JSON without asking first, and nobody answers that question. Browsers name the page's origin, too.
func guard(r *http.Request) error {
	if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
		return api.Refuse(api.CodeBadRequest, "the request must be JSON (send it with Content-Type: application/json)")
	}
	if sameOrigin.Check(r) != nil {
		return api.Refuse(api.CodeNotAllowed, "cross-origin request denied")
	}
	return nil
}
