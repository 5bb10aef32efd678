// Package devlogin issues the tokens of idb dev --test-users. Any name logs in, without a password.
//
// It publishes its key as an OpenID Connect provider does, so nodes verify its tokens like any others, and have
// no special case for it. It knows nothing of clusters or roles.
//
// Every program on the machine can get a token, but a page from another machine must not. So the server listens only
// on loopback, checks Host against DNS rebinding, rejects cross-origin posts, and redirects only to loopback.
package devlogin
