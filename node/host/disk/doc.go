// Package disk writes files durably and measures disk space.
package disk
