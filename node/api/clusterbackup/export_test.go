package clusterbackup

import "crypto/sha256"

// Resum recomputes a bundle's checksum.
func Resum(b []byte) []byte {
	body := b[:len(b)-sha256.Size]
	sum := sha256.Sum256(body)
	return append(body[:len(body):len(body)], sum[:]...)
}
