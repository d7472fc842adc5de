// Package op declares an API operation once. Its route, permission check, audit entry, client call and OpenAPI entry
// all follow from the declaration.
//
// # Requests
//
// The request type of an operation is None, a string that fills the route's only wildcard, or a type with these fields:
//
//	Name   string `json:"-" path:"name"`     // fills {name} in the route
//	DryRun bool   `json:"-" query:"dry_run"` // a query parameter; `default:"1h"` applies if it is absent
//	Patch  Patch  `body:"json"`              // the whole JSON body
//	Role   string `json:"role"`              // without a body field, the request itself is the JSON body
//
// The request of a Long operation may also have one of these fields:
//
//	From io.Reader `json:"-" upload:"binary"`   // the request body
//	To   io.Writer `json:"-" download:"binary"` // the response body
//
// A query parameter is a string, []string, bool, integer, time.Duration or time.Time. A request with dry_run set is not
// audited.
//
// # Size
//
// The generic functions only convert types and leave the work to non-generic code, because every node keeps all their
// instantiations in memory. Op has pointer receivers for the same reason: value receivers are compiled twice.
package op
