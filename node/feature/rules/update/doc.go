// Package update implements the rule actions update and check, which follow the tag of a service's image.
//
// The leader stores the digest that each followed tag had when it last asked the registry, and since when. An update
// is an ordinary revision, so the rollout judges it and rolls it back.
package update
