package volumebackup

import (
	"context"
	"crypto/x509"
	"errors"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// oldCAs holds the certificates of the cluster's former CAs in DER, by fingerprint.
var oldCAs = records.Kind{Prefix: "old-cas", Tag: "old-ca", Noun: "former CA"}

// RetireCA records a replaced CA in a store that no master runs on, so that its backups can still be verified.
func RetireCA(ctx context.Context, st *store.Member, ca *x509.Certificate) error {
	o := records.Options{Store: st, Masters: func() []topology.Node { return nil }}
	return records.NewDirect[[]byte](o, oldCAs).Save(ctx, pki.Fingerprint(ca), ca.Raw, nil)
}

// inheritMarker writes the marker if the directory of a former CA has one, and reports whether it did.
func (s *Service) inheritMarker(ctx context.Context, st *Store) (bool, error) {
	all, _, err := s.oldCAs.List(ctx)
	for i := 0; err == nil && i < len(all); i++ {
		var found bool
		if found, err = st.hasMarker(ctx, rootOf(all[i].Key)); found {
			return true, st.putMarker(ctx)
		}
	}
	return false, err
}

// formerStores returns the directories that the cluster's former CAs used on the target of st, unless st is one of
// them. They share its connection.
func (s *Service) formerStores(ctx context.Context, st *Store) (list []*Store, _ error) {
	if st.oldCA != nil {
		return nil, nil
	}
	all, _, err := s.oldCAs.List(ctx)
	for _, r := range all {
		if ca, err := x509.ParseCertificate(r.Value); err == nil && rootOf(r.Key) != st.root {
			list = append(list, &Store{target: st.target, root: rootOf(r.Key), identity: st.identity, oldCA: ca})
		}
	}
	return list, err
}

// openFor is like Open, for reading the backups that key decrypts. A key of a former CA requires trustOld, because
// anyone who has that CA's key can forge its backups.
func (s *Service) openFor(ctx context.Context, name string, key clusterbackup.Key, trustOld bool) (*Store, error) {
	r, err := s.oldCAs.Read(ctx, key.Fingerprint)
	switch {
	case errors.Is(err, store.ErrNotFound):
		return s.Open(ctx, name)
	case err != nil:
		return nil, err
	case !trustOld:
		return nil, api.Invalidf("this recovery key is from before the cluster got new keys, " +
			"and anyone with the old keys can forge its backups").
			WithHint("use the new recovery key; " +
				"for an older backup, run `piccolo volume restore` with --trust-old-keys")
	}
	ca, err := x509.ParseCertificate(r.Value)
	if err != nil {
		return nil, err
	}
	st, err := s.Open(ctx, name)
	if err == nil {
		st.root = rootOf(key.Fingerprint)
		st.oldCA = ca
	}
	return st, err
}
