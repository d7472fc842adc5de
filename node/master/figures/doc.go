// Package figures remembers what the heartbeats of all nodes have said: in steps of 10 s for an hour, of a minute for
// a day, of an hour for a month. That is 80 KB a node, in the memory of each master: what a board said before it died
// can still be seen, and nothing is written.
package figures
