// Package scim serves SCIM 2.0 (RFC 7643 and 7644), with which an identity provider creates, changes and
// deactivates its users and groups (docs/oidc.md).
//
// It translates between resources and the placement group's directory, and decides no permission. The
// library elimity-com/scim supplies schemas, validation and discovery. Its handlers are not used, because they
// reject a whole PATCH, including a deactivation, for an attribute that the cluster does not store.
//
// Life of a change: read the newest state, edit a draft of the resource, validate it, and propose it on the
// condition that the entry is unchanged.
package scim
