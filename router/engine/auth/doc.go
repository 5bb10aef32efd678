// Package auth authenticates users, checks their permissions and writes the audit log.
//
// A Principal is the identity of a connection or a command. The Authorizer checks each request against the
// current users and roles, narrows it to the documents that the principal may read, and redacts the result.
package auth
