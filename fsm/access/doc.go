// Package access has the row and field rules of a collection. docs/policies.md describes their behavior.
//
// A Policy is the body of the descriptor's policy of kind api.PolicyAccess. Bind combines it with a user's
// identity and ID-prefix permissions into Rules, which decide for one document at a time. The package does not
// check permissions: rules only narrow what a permission allows.
package access
