package planrelay

import (
	"bytes"
	"crypto/x509"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/split"
	"piccolo.io/piccolo/topology/lean"
)

// ErrBadPlan means that a sealed plan is malformed or that its content does not match its header.
var ErrBadPlan = errors.New("not a valid sealed plan")

const (
	// MaxSealedPlan is the maximum size of an encoded sealed plan, in bytes.
	MaxSealedPlan = 256 << 10
	// purpose is the signing context. It prevents a signature from being reused for another kind of message.
	purpose = "piccolo: a node's plan, carried by another node"
)

var nodeID = lean.Regexp(`^n-[0-9a-f]{12}$`)

// SealedPlan is a node's plan in the form that other nodes relay. Its plaintext fields are signed and must match the
// encrypted content.
type SealedPlan struct {
	Node     string    `json:"node"`
	Revision int64     `json:"revision"`
	Epoch    uint64    `json:"epoch"`
	Signed   time.Time `json:"signed"`
	// Sealed is the content, encrypted with the node's public key.
	Sealed []byte `json:"sealed"`
	// Certificate belongs to the master that signed the plan.
	Certificate []byte `json:"certificate"`
	Signature   []byte `json:"signature"`
}

// content is the plaintext of SealedPlan.Sealed. A zero byte and the plan's compressed part may follow it.
type content struct {
	Epoch workload.Epoch `json:"epoch"`
	Plan  workload.Plan  `json:"plan"`
}

// Write encrypts p with key, signs it as the master by, and returns the encoded sealed plan. It returns pki.ErrWrongKey
// if key is not the public key of the plan's node.
func Write(by *pki.Identity, key []byte, epoch workload.Epoch, p workload.Plan, now time.Time) ([]byte, error) {
	p, compressed := split.Compress(p)
	inner, err := json.Marshal(content{Epoch: epoch, Plan: p})
	if err != nil {
		return nil, fmt.Errorf("write plan %d of node %s: %w", p.Revision, p.Node, err)
	}
	if compressed != nil {
		inner = append(append(inner, 0), compressed...)
	}
	l := SealedPlan{
		Node:     p.Node,
		Revision: p.Revision,
		Epoch:    epoch.Known().Number,
		Signed:   now.UTC().Truncate(time.Second),
	}
	if l.Sealed, err = pki.SealTo(p.Node, key, purpose, inner); err != nil {
		return nil, fmt.Errorf("write plan %d of node %s: %w", p.Revision, p.Node, err)
	}
	if l.Certificate, l.Signature, err = by.Sign(purpose, l.message()); err != nil {
		return nil, fmt.Errorf("write plan %d of node %s: %w", p.Revision, p.Node, err)
	}
	out, err := json.Marshal(l)
	if err == nil && len(out) > MaxSealedPlan {
		err = fmt.Errorf("too large to relay (%d bytes): the limit is %d", len(out), MaxSealedPlan)
	}
	if err != nil {
		return nil, fmt.Errorf("write plan %d of node %s: %w", p.Revision, p.Node, err)
	}
	return out, nil
}

// message returns the bytes to sign.
func (l SealedPlan) message() []byte {
	b := binary.AppendUvarint(nil, uint64(len(l.Node)))
	b = append(b, l.Node...)
	b = binary.BigEndian.AppendUint64(b, uint64(l.Revision))
	b = binary.BigEndian.AppendUint64(b, l.Epoch)
	b = binary.BigEndian.AppendUint64(b, uint64(l.Signed.Unix()))
	return append(b, l.Sealed...)
}

// Read decodes a sealed plan and verifies that a master of ca's cluster signed it. It does not decrypt the plan. It
// returns ErrBadPlan or an error from pki.VerifyMaster.
func Read(ca *x509.Certificate, b []byte) (SealedPlan, error) {
	var l SealedPlan
	switch {
	case len(b) > MaxSealedPlan:
		return l, fmt.Errorf("%w: too large (%d bytes): the limit is %d", ErrBadPlan, len(b), MaxSealedPlan)
	case json.Unmarshal(b, &l) != nil:
		return l, fmt.Errorf("%w: malformed JSON", ErrBadPlan)
	case !nodeID.MatchString(l.Node) || l.Revision <= 0 || l.Epoch == 0:
		return l, fmt.Errorf("%w: invalid node ID, revision or epoch", ErrBadPlan)
	}
	_, err := pki.VerifyMaster(ca, l.Certificate, purpose, l.message(), l.Signature, l.Signed)
	return l, err
}

// Newer reports whether l has a later epoch, or the same epoch and a higher revision.
func (l SealedPlan) Newer(epoch uint64, revision int64) bool {
	return l.Epoch > epoch || l.Epoch == epoch && l.Revision > revision
}

// Open decrypts a sealed plan that Read has verified. It returns pki.ErrWrongKey for another node's plan, and
// ErrBadPlan if the content does not match the plaintext fields.
func (l SealedPlan) Open(self *pki.Identity) (workload.Epoch, workload.Plan, error) {
	var c content
	inner, err := self.Unseal(purpose, l.Sealed)
	if err != nil {
		return c.Epoch, c.Plan, err
	}
	inner, compressed, _ := bytes.Cut(inner, []byte{0})
	if err = json.Unmarshal(inner, &c); err == nil {
		err = split.Restore(&c.Plan, compressed)
	}
	if err != nil {
		return c.Epoch, c.Plan, fmt.Errorf("%w: cannot decode the content: %w", ErrBadPlan, err)
	}
	matchesHeader := c.Plan.Node == l.Node && c.Plan.Revision == l.Revision && c.Epoch.Known().Number == l.Epoch
	if !matchesHeader || l.Node != self.ID() {
		return c.Epoch, c.Plan, fmt.Errorf("%w: the content does not match the header", ErrBadPlan)
	}
	return c.Epoch, c.Plan, nil
}
