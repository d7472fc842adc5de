// Package machine reports the identity, platform, name and addresses of the local machine. It also wraps system calls
// for syncing file systems, watching directories and releasing memory.
package machine
