// Package usagehistory serves the data for charts. Each master samples the services' usage once a minute. It saves its
// history when the daemon stops, and after a start it fills the gaps from that file and from the other masters.
package usagehistory
