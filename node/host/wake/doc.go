// Package wake provides coalescing wake-up signals and a cancelable sleep. A loop that rereads all of its state when it
// wakes needs only one signal for any number of changes.
package wake
