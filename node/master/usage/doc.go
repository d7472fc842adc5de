// Package usage keeps the usage history of nodes and services in a master's memory: in steps of one minute for a day
// and of one hour for a month, and for nodes also of 10 s for an hour. It takes 80 KB per node and 17 KB per service. A
// node's history stays available after the node fails. Package usagehistory samples the services, and preserves the
// history across restarts.
package usage
