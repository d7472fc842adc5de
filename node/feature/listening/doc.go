// Package listening finds published TCP ports on which nothing listens in the container, and published ports that
// another program on a node is using.
//
// A master asks the nodes only when a user wants to know, so nothing is polled or stored, and there is no alert. A node
// reads the kernel's socket tables and opens no connection, which the service would log or count as a failed login.
package listening
