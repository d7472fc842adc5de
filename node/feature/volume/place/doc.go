// Package place knows which node has the current files of each plain volume, and stops the services that use them.
//
// A volume has a Location only after it has been moved or restored. The Location keeps its services on that node, so
// that they never use an older copy. A Hold belongs to a lease in the store: if its master dies, the hold expires and
// the services start again where they were.
package place
