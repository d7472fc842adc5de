// Package inventory lists the versions of the apps' data, and decides which of them a service may start on. It is pure.
//
// DESIGN.md has the model.
package inventory
