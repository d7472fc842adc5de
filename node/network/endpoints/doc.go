// Package endpoints tracks which instances are ready for clients. Each node sends the full list of its own instances to
// all other nodes, without involving a master.
package endpoints
