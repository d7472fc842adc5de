package pki

import (
	"crypto/ecdsa"
	"crypto/hpke"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"time"

	"piccolo.io/piccolo/topology"
)

const (
	// bindingLabel and bindingSize select the tls-exporter channel binding of RFC 9266, which only the two ends of a
	// TLS connection know.
	bindingLabel = "EXPORTER-Channel-Binding"
	bindingSize  = 32
	// proofPurpose separates proofs from all other signatures made with the same key.
	proofPurpose = "piccolo: the sender of this registration holds this key\x00"
)

// Prove returns a proof that this node holds its key, valid only on the given TLS connection. A certificate request is
// not such a proof, because it can be replayed.
func (i *Identity) Prove(conn tls.ConnectionState) ([]byte, error) {
	digest, err := proofDigest(conn)
	if err != nil {
		return nil, err
	}
	proof, err := ecdsa.SignASN1(rand.Reader, i.key, digest)
	if err != nil {
		return nil, fmt.Errorf("sign key proof for node %s: %w", i.id, err)
	}
	return proof, nil
}

// Proven verifies that proof was created by Prove on this connection, with the key of the DER-encoded request csr, and
// returns the node ID of that key. Otherwise it returns ErrBadCSR or ErrNotProven.
func Proven(conn tls.ConnectionState, csr, proof []byte) (id string, err error) {
	digest, err := proofDigest(conn)
	if err != nil {
		return "", err
	}
	// parseCSR is not needed: the request's own signature is verified when a certificate is issued.
	request, err := x509.ParseCertificateRequest(csr)
	if err != nil {
		return "", fmt.Errorf("verify key proof: %w: %w", ErrBadCSR, err)
	}
	pub, err := p256(request.PublicKey)
	if err != nil {
		return "", fmt.Errorf("verify key proof: %w: %w", ErrBadCSR, err)
	}
	if !ecdsa.VerifyASN1(pub, digest, proof) {
		return "", fmt.Errorf("verify key proof: %w", ErrNotProven)
	}
	return NodeID(pub)
}

func proofDigest(conn tls.ConnectionState) ([]byte, error) {
	binding, err := conn.ExportKeyingMaterial(bindingLabel, nil, bindingSize)
	if err != nil {
		return nil, fmt.Errorf("export TLS channel binding: %w", err)
	}
	digest := sha256.Sum256(append([]byte(proofPurpose), binding...))
	return digest[:], nil
}

// PublicKey returns the node's public key in PKIX DER form, as required by SealTo.
func (i *Identity) PublicKey() ([]byte, error) {
	der, err := x509.MarshalPKIXPublicKey(&i.key.PublicKey)
	if err != nil {
		return nil, fmt.Errorf("encode public key: %w", err)
	}
	return der, nil
}

// CheckKey verifies that key, in PKIX DER form, is the public key of the given node.
func CheckKey(node string, key []byte) error {
	_, err := keyOf(node, key)
	return err
}

func keyOf(node string, key []byte) (*ecdsa.PublicKey, error) {
	parsed, err := x509.ParsePKIXPublicKey(key)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadKey, err)
	}
	pub, err := p256(parsed)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadKey, err)
	}
	if id, err := NodeID(pub); err != nil || id != node {
		return nil, fmt.Errorf("%w: the key belongs to node %s, not %s", ErrWrongKey, id, node)
	}
	return pub, nil
}

// SealTo encrypts content for a single node using HPKE (RFC 9180) with P-256 and AES-256-GCM, and binds it to purpose.
// It returns ErrWrongKey if key is not that node's public key.
func SealTo(node string, key []byte, purpose string, content []byte) ([]byte, error) {
	pub, err := keyOf(node, key)
	if err != nil {
		return nil, fmt.Errorf("encrypt for node %s: %w", node, err)
	}
	exchange, err := pub.ECDH()
	if err != nil {
		return nil, fmt.Errorf("encrypt for node %s: %w", node, err)
	}
	recipient, err := hpke.NewDHKEMPublicKey(exchange)
	if err != nil {
		return nil, fmt.Errorf("encrypt for node %s: %w", node, err)
	}
	sealed, err := hpke.Seal(recipient, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(purpose), content)
	if err != nil {
		return nil, fmt.Errorf("encrypt for node %s: %w", node, err)
	}
	return sealed, nil
}

// Unseal decrypts data that SealTo encrypted for this node and purpose. It returns ErrWrongKey for any other data.
func (i *Identity) Unseal(purpose string, sealed []byte) ([]byte, error) {
	exchange, err := i.key.ECDH()
	if err != nil {
		return nil, fmt.Errorf("decrypt: %w", err)
	}
	private, err := hpke.NewDHKEMPrivateKey(exchange)
	if err != nil {
		return nil, fmt.Errorf("decrypt: %w", err)
	}
	content, err := hpke.Open(private, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(purpose), sealed)
	if err != nil {
		return nil, fmt.Errorf("decrypt: %w", ErrWrongKey)
	}
	return content, nil
}

// Sign signs a message for a purpose and returns the node's DER-encoded certificate with the signature. It returns
// ErrNoCertificate if the node has no certificate yet.
func (i *Identity) Sign(purpose string, message []byte) (certificate, signature []byte, err error) {
	leaf := i.Certificate()
	if leaf == nil {
		return nil, nil, fmt.Errorf("sign: %w", ErrNoCertificate)
	}
	signature, err = ecdsa.SignASN1(rand.Reader, i.key, messageDigest(purpose, message))
	if err != nil {
		return nil, nil, fmt.Errorf("sign: %w", err)
	}
	return leaf.Raw, signature, nil
}

// VerifyMaster verifies that a master of ca's cluster signed message for purpose, and returns that master. The
// certificate must have been valid at the signing time at, which comes from the signer's clock. The local clock is not
// used, since it may be in 1970. Errors match ErrBadCertificate, ErrOtherCluster, ErrNotAMaster, ErrExpired or
// ErrNotProven.
func VerifyMaster(
	ca *x509.Certificate,
	certificate []byte,
	purpose string,
	message, signature []byte,
	at time.Time,
) (Peer, error) {
	peer, leaf, err := verifySignature(ca, certificate, purpose, message, signature)
	switch {
	case err != nil:
		return peer, fmt.Errorf("verify master signature: %w", err)
	case peer.Role != topology.RoleMaster:
		return peer, fmt.Errorf("verify master signature: node %s: %w", peer.ID, ErrNotAMaster)
	case at.Before(leaf.NotBefore) || at.After(leaf.NotAfter):
		return peer, fmt.Errorf("verify signature of master %s: %w: signed at %s", peer.ID, ErrExpired, stamp(at))
	}
	return peer, nil
}

// VerifyNode verifies that a node of ca's cluster signed message for purpose, and returns that node. It accepts an
// expired certificate, because a node may be offline for a long time. Errors match ErrBadCertificate, ErrOtherCluster
// or ErrNotProven.
func VerifyNode(ca *x509.Certificate, certificate []byte, purpose string, message, signature []byte) (Peer, error) {
	peer, _, err := verifySignature(ca, certificate, purpose, message, signature)
	if err != nil {
		return peer, fmt.Errorf("verify node signature: %w", err)
	}
	return peer, nil
}

func verifySignature(
	ca *x509.Certificate,
	certificate []byte,
	purpose string,
	message, signature []byte,
) (Peer, *x509.Certificate, error) {
	leaf, err := x509.ParseCertificate(certificate)
	if err != nil {
		return Peer{}, nil, fmt.Errorf("%w: %w", ErrBadCertificate, err)
	}
	peer, err := verifyIssued(leaf, ca)
	if err != nil {
		return peer, nil, err
	}
	pub, err := p256(leaf.PublicKey)
	if err != nil {
		return peer, nil, fmt.Errorf("node %s: %w: %w", peer.ID, ErrBadCertificate, err)
	}
	if !ecdsa.VerifyASN1(pub, messageDigest(purpose, message), signature) {
		return peer, nil, fmt.Errorf("node %s: %w", peer.ID, ErrNotProven)
	}
	return peer, leaf, nil
}

// messageDigest includes purpose so that a signature cannot be reused for a different purpose.
func messageDigest(purpose string, message []byte) []byte {
	prefix := binary.AppendUvarint(nil, uint64(len(purpose)))
	digest := sha256.Sum256(append(append(prefix, purpose...), message...))
	return digest[:]
}
