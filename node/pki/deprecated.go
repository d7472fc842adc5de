package pki

import (
	"crypto/x509"
	"fmt"
)

// Issued is a node certificate with its chain.
//
// Deprecated: [CA.SignNode] returns only the chain.
type Issued struct {
	Leaf     *x509.Certificate
	ChainPEM []byte
}

// Serial returns the certificate's serial number in hex.
func (i Issued) Serial() string { return fmt.Sprintf("%032x", i.Leaf.SerialNumber) }
