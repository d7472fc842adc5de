package masterconn

import (
	"errors"
	"fmt"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/workload"
)

// GossipKeyring converts a keyring from its wire format and validates it.
func GossipKeyring(k workload.Keyring) (gossip.Keyring, error) {
	var r gossip.Keyring
	if len(k.Keys) == 0 {
		return r, errors.New("the master sent no gossip key")
	}
	for i, b := range k.Keys {
		if len(b) != gossip.KeySize {
			return r, fmt.Errorf("gossip key %d has %d bytes, expected %d", i+1, len(b), gossip.KeySize)
		}
		if i == 0 {
			r.Primary = gossip.Key(b)
			continue
		}
		r.Others = append(r.Others, gossip.Key(b))
	}
	return r, r.Validate()
}

// WireKeyring converts a keyring to its wire format.
func WireKeyring(r gossip.Keyring) workload.Keyring {
	k := workload.Keyring{Keys: [][]byte{r.Primary[:]}}
	for _, other := range r.Others {
		k.Keys = append(k.Keys, other[:])
	}
	return k
}
