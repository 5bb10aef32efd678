// Package web finds out who sends a request to a node's HTTP port, with the users and roles that
// every protocol has.
//
//	browser ── POST /login ──► cookie ──┐
//	scraper ── Basic, certificate ──────┴─► Gate.Need(right) ──► page, with the user in the context
//
// A page does what its user asks for through the client that the context's user has
// (auth.As, auth.UserOf), and so with the user's rights.
package web
