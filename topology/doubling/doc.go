// Package doubling configures package backoff for delays that double, without jitter.
package doubling
