// Package wiring connects a master to the API. The daemon and package featuretest share it, so that tests run the
// product's wiring.
package wiring
