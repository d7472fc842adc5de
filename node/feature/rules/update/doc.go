// Package update follows the tag of a service's image: on demand with the operations Check and Pull, and on a schedule
// with the rule actions check and update.
//
// The leader stores the digest that each followed tag had when it last asked the registry, and since when. An update
// is an ordinary revision, so the rollout judges it and rolls it back.
package update
