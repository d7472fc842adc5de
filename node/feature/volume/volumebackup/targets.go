package volumebackup

import (
	"context"
	"io"
	"path"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/feature/volume/volumebackup/packs"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	maxTargets = 8
	// maxConfig limits the URL and credentials of a target together, in bytes.
	maxConfig = 16 << 10
	// marker is written when a target is added. Without it, a directory may be the mount point of a missing disk.
	marker = "about/README.txt"
	readme = "Backups of a Piccolo cluster. Restoring them requires the cluster's recovery key.\n\n" +
		"Do not delete this file: backups stop while it is missing. Do not delete anything below packs/ either:\n" +
		"all backups of a volume share those files.\n\n" +
		"Everything:   piccolo restore RECOVERY-KIT BOARD...\n" +
		"The cluster:  piccolo backup restore FILE --key recovery.key\n" +
		"A volume, without Piccolo: run the following with bash as root, in an empty directory. Use absolute paths.\n\n" +
		"key=/.../recovery.key\n" +
		"index=/.../volumes/APP/VOLUME/NUMBER-TIME.tar.zst.age\n" +
		"packs=/.../packs/volumes/APP/VOLUME/data\n" +
		packs.Recipe
)

// Target describes a backup target, without its credentials.
type Target struct {
	Name     string `json:"name"`
	URL      string `json:"url"`
	Endpoint string `json:"endpoint,omitempty"`
	// Node is the name of the node that has the directory.
	Node string `json:"node,omitempty"`
	// HostKey is the fingerprint of the SFTP server's pinned key.
	HostKey string `json:"host_key,omitempty"`
	// Warning describes a limitation of the target. It is set only in the response to adding the target.
	Warning string `json:"warning,omitempty"`
}

// record is a stored target. The store encrypts every record.
type record struct {
	Target
	Config target.Config `json:"config"`
}

// TargetRequest is a request to add a target.
type TargetRequest struct {
	Name   string        `json:"-" path:"name"`
	Config target.Config `json:"config"`
	// Node is required for a directory.
	Node string `json:"node,omitempty"`
	// HostKey is the fingerprint that the SFTP server's key must have. By default, a new target accepts any key.
	HostKey string `json:"host_key,omitempty"`
	// Replace allows changing an existing target.
	Replace bool `json:"replace,omitempty"`
}

// ListTargets lists the backup targets.
var ListTargets = op.Op[op.None, []Target]{
	ID: "listBackupTargets", Route: "GET /api/v1/backups/targets", Summary: "list the backup targets",
	Needs: auth.BackupsRead, On: op.Filtered[op.None],
}

// AddTarget checks that a target stores, returns and deletes a file, and then adds it. The credentials are never
// returned.
var AddTarget = op.Op[TargetRequest, Target]{
	ID: "addBackupTarget", Route: "PUT /api/v1/backups/targets/{name}", Summary: "add a backup target",
	Needs: auth.BackupsWrite, ServedBy: op.Leader, Flags: op.Long,
	Audit: func(r TargetRequest) (string, string) { return "add backup target", r.Name },
}

// RemoveTarget removes a target that no app uses. The backups on it are kept.
var RemoveTarget = op.Op[string, op.None]{
	ID: "removeBackupTarget", Route: "DELETE /api/v1/backups/targets/{name}", Summary: "remove a backup target",
	Needs: auth.BackupsWrite, Audit: func(name string) (string, string) { return "remove backup target", name },
}

func (s *Service) listTargets(_ context.Context, p auth.Principal, _ op.None) ([]Target, error) {
	out := []Target{}
	for _, r := range s.targets.Values() {
		if p.Confined() { // these users need only the name, for their Compose files
			r.Target = Target{Name: r.Name}
		}
		out = append(out, r.Target)
	}
	return out, nil
}

func (s *Service) addTarget(ctx context.Context, _ auth.Principal, req TargetRequest) (Target, error) {
	c := req.Config
	if err := topology.ValidateName(req.Name); err != nil {
		return Target{}, err
	}
	if len(c.URL+c.Endpoint+c.Region+c.AccessKey+c.SecretKey+c.Password+c.PrivateKey+c.HostKey) > maxConfig {
		return Target{}, api.Invalidf("the target's address and credentials are too long: "+
			"the limit is %d bytes", maxConfig)
	}
	if err := c.Validate(); err != nil {
		return Target{}, err
	}
	old, exists := s.targets.Get(req.Name)
	switch isDirectory := c.Kind() == target.Directory; {
	case exists && !req.Replace:
		return Target{}, api.Conflictf("backup target %q already exists", req.Name).
			WithHint("use --replace to change it")
	case isDirectory && req.Node == "":
		return Target{}, api.Invalidf("a directory target needs a node").
			WithHint("use --node to name the node that has %s", c.URL)
	case !isDirectory && req.Node != "":
		return Target{}, api.Invalidf("only a directory target takes a node").
			WithHint("omit --node: the leader connects to the server")
	case old.Value.URL == c.URL && req.HostKey == "":
		req.HostKey = old.Value.HostKey
	}
	r := record{Target{Name: req.Name, URL: c.URL, Endpoint: c.Endpoint}, c}
	if req.Node != "" {
		node, err := s.h.Cluster.Node(req.Node)
		if err != nil {
			return Target{}, err
		}
		r.Node = node.Name // not the ID, so that a new board of that name can take over the disk
	}
	var err error
	if r.HostKey, err = PinHostKey(ctx, &r.Config, req.HostKey); err != nil {
		return Target{}, err
	}
	added := r.Target
	if added.Warning, err = s.initTarget(ctx, r); err != nil {
		return Target{}, err
	}
	return added, s.targets.Save(ctx, r.Name, r, nil)
}

// PinHostKey sets c.HostKey to one of an SFTP server's keys, and returns its fingerprint. It fails if want is set and
// matches none of them. It leaves other targets unchanged.
func PinHostKey(ctx context.Context, c *target.Config, want string) (fingerprint string, err error) {
	if c.Kind() != target.SFTP {
		if want != "" {
			return "", api.Invalidf("only an sftp:// target takes a host key")
		}
		return "", nil
	}
	var seen []string
	line, err := target.HostKey(ctx, *c, func(line, got string) bool {
		seen = append(seen, got)
		fingerprint = got
		return (want == "" || want == got) && (c.HostKey == "" || strings.HasPrefix(c.HostKey, line))
	})
	switch {
	case err != nil:
		return "", api.Invalidf("cannot get the server's host key: %w", err)
	case line == "":
		return "", api.Conflictf("the server's host key is %s, not the expected one", strings.Join(seen, " or ")).
			WithHint("compare it with `ssh-keygen -l -f` of the keys in the server's /etc/ssh, " +
				"and specify it as the host key to accept it")
	}
	c.HostKey = line
	return fingerprint, nil
}

// initTarget checks a new target and writes its marker.
func (s *Service) initTarget(ctx context.Context, r record) (warning string, _ error) {
	st, err := s.connect(ctx, r)
	if err == nil {
		defer st.Close()
		err = target.Check(ctx, st.target)
	}
	if err == nil {
		warning = st.target.Warning(ctx)
		err = st.putMarker(ctx)
	}
	return warning, Explain(err, "cannot use backup target %s", r.Name)
}

// connect opens a target without looking for its marker.
func (s *Service) connect(ctx context.Context, r record) (*Store, error) {
	known, err := s.h.Backups.List(ctx)
	if err != nil {
		return nil, err
	}
	if known.Key == nil {
		return nil, api.Conflictf("the cluster has no recovery key to encrypt backups with").
			WithHint("run `piccolo backup key recovery.key` to create one, and keep the file in a safe place")
	}
	st := &Store{root: rootOf(known.Fingerprint), recipient: known.Key.Recipient, identity: s.h.Identity}
	st.scratch = s.h.Node.DataDir
	r.Config.Now = s.h.Now
	if r.Node == "" {
		st.target, err = target.Open(ctx, r.Config)
		return st, err
	}
	node, err := s.h.Cluster.Node(r.Node)
	st.target = remote{h: s.h, node: node.ID, dir: r.URL, wholeOnly: node.Format < rangeFormat}
	return st, err
}

// rootOf returns the directory of the cluster with the given CA fingerprint. New keys start a new directory.
func rootOf(fingerprint string) string { return clusterbackup.ClusterIDOf(fingerprint) }

// Open connects to the named target. The connection ends with ctx or with Close.
func (s *Service) Open(ctx context.Context, name string) (*Store, error) {
	r, ok := s.targets.Get(name)
	if !ok {
		return nil, s.targets.NotFound(name)
	}
	st, err := s.connect(ctx, r.Value)
	if err == nil {
		var found bool
		if found, err = st.hasMarker(ctx, st.root); err == nil && !found {
			found, err = s.inheritMarker(ctx, st)
		}
		if err == nil && !found {
			err = st.errNoMarker()
		}
		if err != nil {
			st.Close()
		}
	}
	return st, Explain(err, "cannot open backup target %s", name)
}

func (s *Store) errNoMarker() error {
	return api.Conflictf("%s is missing, so its disk is not mounted or was erased", path.Join(s.root, marker)).
		WithHint("mount the disk, or start over with `piccolo backup target add --replace`")
}

// checkPresent returns an error unless the target responds and still has its marker.
func (s *Store) checkPresent(ctx context.Context) error {
	found, err := s.hasMarker(ctx, s.root)
	if err == nil && !found {
		return s.errNoMarker()
	}
	return err
}

// checkReadable is like checkPresent, and also downloads the marker.
func (s *Store) checkReadable(ctx context.Context) error {
	if err := s.checkPresent(ctx); err != nil {
		return err
	}
	_, err := s.readMarker(ctx)
	return err
}

func (s *Store) readMarker(ctx context.Context) (string, error) {
	r, err := s.target.Get(ctx, path.Join(s.root, marker))
	if err != nil {
		return "", err
	}
	defer r.Close()
	text, err := io.ReadAll(io.LimitReader(r, int64(len(readme))+1))
	return string(text), err
}

func (s *Store) putMarker(ctx context.Context) error {
	return s.target.Put(ctx, path.Join(s.root, marker), strings.NewReader(readme))
}

// updateMarker replaces the instructions of an earlier release, which do not open the present backups.
func (s *Store) updateMarker(ctx context.Context) {
	if text, err := s.readMarker(ctx); err == nil && text != readme {
		_ = s.putMarker(ctx) // the next backup tries again
	}
}

// hasMarker reports whether a cluster's directory on the target has its marker.
func (s *Store) hasMarker(ctx context.Context, root string) (bool, error) {
	found, err := s.target.List(ctx, path.Join(root, path.Dir(marker)))
	return len(found) > 0, err
}

func (s *Service) removeTarget(ctx context.Context, _ auth.Principal, name string) error {
	for _, app := range s.h.Apps() {
		usesTarget := func(d workload.Data) bool { return d.Protection.Backup.To == name }
		if s.targets.Has(name) && slices.ContainsFunc(app.Data(), usesTarget) {
			return api.Conflictf("backup target %s is in use by app %s", name, app.Name).
				WithHint("remove `backup` from the app's Compose file and deploy it, " +
					"or change the target with `piccolo backup target add --replace`")
		}
	}
	return s.targets.Remove(ctx, name)
}
