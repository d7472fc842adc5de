// Package auth implements authentication and authorization: principals, actions and the permission table; join tokens,
// users, keys and passwords; and the hash chain of the audit log.
//
// It is pure: it uses no network, store or clock. Token records are plain structs that callers store. A secret leaves
// the package only as a hash or through Reveal.
package auth
