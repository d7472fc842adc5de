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
	// bindingLabel and bindingSize make the value that only the two ends of
	// one TLS connection know: tls-exporter of RFC 9266.
	bindingLabel = "EXPORTER-Channel-Binding"
	bindingSize  = 32
	// proofPurpose keeps a proof from being taken for any other signature of
	// the same key.
	proofPurpose = "piccolo: the sender of this registration holds this key\x00"
)

// Prove shows the other end of a TLS connection that this node's key is at
// hand now. A certificate request cannot: whoever once saw one can send it
// again. The proof is worth nothing on any other connection.
func (i *Identity) Prove(conn tls.ConnectionState) ([]byte, error) {
	digest, err := proofDigest(conn)
	if err != nil {
		return nil, err
	}
	proof, err := ecdsa.SignASN1(rand.Reader, i.key, digest)
	if err != nil {
		return nil, fmt.Errorf("prove the key of node %s: %w", i.id, err)
	}
	return proof, nil
}

// Proven is the id of the node whose key the other end of conn holds: that of
// the certificate request csr in DER, if proof was made with it by Prove on
// this connection. ErrBadCSR or ErrNotProven otherwise.
func Proven(conn tls.ConnectionState, csr, proof []byte) (id string, err error) {
	digest, err := proofDigest(conn)
	if err != nil {
		return "", err
	}
	// Not parseCSR: the request's own signature is checked where it counts.
	request, err := x509.ParseCertificateRequest(csr)
	if err != nil {
		return "", fmt.Errorf("check the proof of a key: %w: %w", ErrBadCSR, err)
	}
	pub, err := p256(request.PublicKey)
	if err != nil {
		return "", fmt.Errorf("check the proof of a key: %w: %w", ErrBadCSR, err)
	}
	if !ecdsa.VerifyASN1(pub, digest, proof) {
		return "", fmt.Errorf("check the proof of a key: %w", ErrNotProven)
	}
	return NodeID(pub)
}

func proofDigest(conn tls.ConnectionState) ([]byte, error) {
	binding, err := conn.ExportKeyingMaterial(bindingLabel, nil, bindingSize)
	if err != nil {
		return nil, fmt.Errorf("bind a proof to its connection: %w", err)
	}
	digest := sha256.Sum256(append([]byte(proofPurpose), binding...))
	return digest[:], nil
}

// PublicKey is the node's public key, PKIX in DER: what SealTo needs.
func (i *Identity) PublicKey() ([]byte, error) {
	der, err := x509.MarshalPKIXPublicKey(&i.key.PublicKey)
	if err != nil {
		return nil, fmt.Errorf("encode public key: %w", err)
	}
	return der, nil
}

// CheckKey returns nil if key, PKIX in DER, is the public key of the node.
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
		return nil, fmt.Errorf("%w: it is the key of node %s, not of %s", ErrWrongKey, id, node)
	}
	return pub, nil
}

// SealTo makes content readable for one node alone, whose public key this must be
// (ErrWrongKey): HPKE of RFC 9180, P-256 and AES-256-GCM. purpose is bound to it.
func SealTo(node string, key []byte, purpose string, content []byte) ([]byte, error) {
	pub, err := keyOf(node, key)
	if err != nil {
		return nil, fmt.Errorf("seal to node %s: %w", node, err)
	}
	exchange, err := pub.ECDH()
	if err != nil {
		return nil, fmt.Errorf("seal to node %s: %w", node, err)
	}
	recipient, err := hpke.NewDHKEMPublicKey(exchange)
	if err != nil {
		return nil, fmt.Errorf("seal to node %s: %w", node, err)
	}
	sealed, err := hpke.Seal(recipient, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(purpose), content)
	if err != nil {
		return nil, fmt.Errorf("seal to node %s: %w", node, err)
	}
	return sealed, nil
}

// Unseal opens what SealTo has made for this node and purpose. ErrWrongKey.
func (i *Identity) Unseal(purpose string, sealed []byte) ([]byte, error) {
	exchange, err := i.key.ECDH()
	if err != nil {
		return nil, fmt.Errorf("unseal: %w", err)
	}
	private, err := hpke.NewDHKEMPrivateKey(exchange)
	if err != nil {
		return nil, fmt.Errorf("unseal: %w", err)
	}
	content, err := hpke.Open(private, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(purpose), sealed)
	if err != nil {
		return nil, fmt.Errorf("unseal: %w", ErrWrongKey)
	}
	return content, nil
}

// Sign signs a message for a purpose, and gives the certificate (DER) of the key
// that it was signed with. ErrNoCertificate before the node has one.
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

// VerifyMaster returns who has signed a message for a purpose at that time, by the
// signer's clock: a master of ca's cluster, whose certificate counted then. The
// own clock is not asked, since it may be in 1970. ErrBadCertificate,
// ErrOtherCluster, ErrNotAMaster, ErrExpired, ErrNotProven.
func VerifyMaster(ca *x509.Certificate, certificate []byte, purpose string, message, signature []byte, at time.Time) (Peer, error) {
	peer, leaf, err := verifyWord(ca, certificate, purpose, message, signature)
	switch {
	case err != nil:
		return peer, fmt.Errorf("verify a master's word: %w", err)
	case peer.Role != topology.RoleMaster:
		return peer, fmt.Errorf("verify a master's word: node %s: %w", peer.ID, ErrNotAMaster)
	case at.Before(leaf.NotBefore) || at.After(leaf.NotAfter):
		return peer, fmt.Errorf("verify the word of master %s: %w: it was given at %s", peer.ID, ErrExpired, stamp(at))
	}
	return peer, nil
}

// VerifyNode returns which node of ca's cluster has signed a message for a purpose. When its
// certificate ran out does not count: a node may be without a master for long.
// ErrBadCertificate, ErrOtherCluster, ErrNotProven.
func VerifyNode(ca *x509.Certificate, certificate []byte, purpose string, message, signature []byte) (Peer, error) {
	peer, _, err := verifyWord(ca, certificate, purpose, message, signature)
	if err != nil {
		return peer, fmt.Errorf("verify a node's word: %w", err)
	}
	return peer, nil
}

func verifyWord(ca *x509.Certificate, certificate []byte, purpose string, message, signature []byte) (Peer, *x509.Certificate, error) {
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

// messageDigest keeps a signature for one purpose from being taken for another's.
func messageDigest(purpose string, message []byte) []byte {
	prefix := binary.AppendUvarint(nil, uint64(len(purpose)))
	digest := sha256.Sum256(append(append(prefix, purpose...), message...))
	return digest[:]
}
