package planrelay

import (
	"crypto/x509"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"time"

	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
)

// ErrBadPlan: what was read is no sealed plan, or not what it says that it is.
var ErrBadPlan = errors.New("not a valid sealed plan")

const (
	// MaxSealedPlan bounds one, in bytes.
	MaxSealedPlan = 256 << 10
	// purpose keeps a signature from being taken for one of another thing.
	purpose = "piccolo: a node's plan, carried by another node"
)

var nodeID = regexp.MustCompile(`^n-[0-9a-f]{12}$`)

// SealedPlan is a node's plan as others carry it. What it says openly is signed, and
// equal to what is in it.
type SealedPlan struct {
	Node     string    `json:"node"`
	Revision int64     `json:"revision"`
	Epoch    uint64    `json:"epoch"`
	Signed   time.Time `json:"signed"`
	// Sealed to the node's key.
	Sealed []byte `json:"sealed"`
	// Certificate of the master that has signed all of it.
	Certificate []byte `json:"certificate"`
	Signature   []byte `json:"signature"`
}

// content is what is sealed.
type content struct {
	Epoch workload.Epoch `json:"epoch"`
	Plan  workload.Plan  `json:"plan"`
}

// Write makes a sealed plan, as it travels: the plan for the node whose public key this
// must be (pki.ErrWrongKey), signed by the master that writes it.
func Write(by *pki.Identity, key []byte, epoch workload.Epoch, p workload.Plan, now time.Time) ([]byte, error) {
	inner, err := json.Marshal(content{epoch, p})
	if err != nil {
		return nil, fmt.Errorf("write plan %d of node %s: %w", p.Revision, p.Node, err)
	}
	l := SealedPlan{Node: p.Node, Revision: p.Revision, Epoch: epoch.Known().Number, Signed: now.UTC().Truncate(time.Second)}
	if l.Sealed, err = pki.SealTo(p.Node, key, purpose, inner); err != nil {
		return nil, fmt.Errorf("write plan %d of node %s: %w", p.Revision, p.Node, err)
	}
	if l.Certificate, l.Signature, err = by.Sign(purpose, l.message()); err != nil {
		return nil, fmt.Errorf("write plan %d of node %s: %w", p.Revision, p.Node, err)
	}
	out, err := json.Marshal(l)
	if err == nil && len(out) > MaxSealedPlan {
		err = fmt.Errorf("it has %d bytes, at most %d are carried", len(out), MaxSealedPlan)
	}
	if err != nil {
		return nil, fmt.Errorf("write plan %d of node %s: %w", p.Revision, p.Node, err)
	}
	return out, nil
}

// message is what is signed.
func (l SealedPlan) message() []byte {
	b := binary.AppendUvarint(nil, uint64(len(l.Node)))
	b = append(b, l.Node...)
	b = binary.BigEndian.AppendUint64(b, uint64(l.Revision))
	b = binary.BigEndian.AppendUint64(b, l.Epoch)
	b = binary.BigEndian.AppendUint64(b, uint64(l.Signed.Unix()))
	return append(b, l.Sealed...)
}

// Read takes a sealed plan as it travelled, and finds that a master of ca's cluster has
// written it. It does not open it. ErrBadPlan, or an error of pki.VerifyMaster.
func Read(ca *x509.Certificate, b []byte) (SealedPlan, error) {
	var l SealedPlan
	switch {
	case len(b) > MaxSealedPlan:
		return l, fmt.Errorf("%w: it has %d bytes, at most %d are read", ErrBadPlan, len(b), MaxSealedPlan)
	case json.Unmarshal(b, &l) != nil:
		return l, fmt.Errorf("%w: it is not in the expected form", ErrBadPlan)
	case !nodeID.MatchString(l.Node) || l.Revision <= 0 || l.Epoch == 0:
		return l, fmt.Errorf("%w: it is for no node, or of no revision", ErrBadPlan)
	}
	_, err := pki.VerifyMaster(ca, l.Certificate, purpose, l.message(), l.Signature, l.Signed)
	return l, err
}

// Newer reports whether l is of a later epoch, or of this one and of a higher
// revision.
func (l SealedPlan) Newer(epoch uint64, revision int64) bool {
	return l.Epoch > epoch || l.Epoch == epoch && l.Revision > revision
}

// Open reads the plan in a sealed plan that Read has found genuine. pki.ErrWrongKey for
// another node's, ErrBadPlan where it is not what it says openly.
func (l SealedPlan) Open(self *pki.Identity) (workload.Epoch, workload.Plan, error) {
	var c content
	inner, err := self.Unseal(purpose, l.Sealed)
	if err != nil {
		return c.Epoch, c.Plan, err
	}
	if err := json.Unmarshal(inner, &c); err != nil {
		return c.Epoch, c.Plan, fmt.Errorf("%w: what is in it cannot be read: %w", ErrBadPlan, err)
	}
	if c.Plan.Node != l.Node || c.Plan.Revision != l.Revision || c.Epoch.Known().Number != l.Epoch || l.Node != self.ID() {
		return c.Epoch, c.Plan, fmt.Errorf("%w: in it is another one than it says", ErrBadPlan)
	}
	return c.Epoch, c.Plan, nil
}
