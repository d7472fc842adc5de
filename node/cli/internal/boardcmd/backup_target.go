package boardcmd

import (
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/cli/internal/adapter"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
)

// source holds the flags of `piccolo backup restore` that select a backup on a target.
type source struct {
	volumebackup.Access
	At string `help:"restore the target's newest backup from before {TIME}"`
}

func sourceFlags() (flags []ucli.Flag) {
	_, fields := adapter.InputsOf(reflect.ValueOf(source{}))
	for _, f := range fields {
		flags = append(flags, adapter.FlagOf(f))
	}
	return flags
}

// openSource opens the backup that the command's argument names: a file, or a target.
func (a *Commands) openSource(c *ucli.Context, key clusterbackup.Key) (io.ReadCloser, error) {
	var s source
	value := reflect.ValueOf(&s).Elem()
	_, fields := adapter.InputsOf(value)
	for _, f := range fields {
		if err := adapter.ReadFlag(c, adapter.FlagName(f), value.FieldByIndex(f.Index)); err != nil {
			return nil, err
		}
	}
	name := c.Args().First()
	if info, err := os.Stat(name); err == nil && info.IsDir() && name != "-" {
		if name, err = filepath.Abs(name); err != nil {
			return nil, err
		}
	} else if err == nil || !looksLikeURL(name) {
		if s != (source{}) {
			return nil, api.Invalidf(
				"--at, --credentials, --endpoint, --region and --host-key require a target's URL or directory")
		}
		return a.openBackup(name)
	}
	at, err := volumebackup.ParseTime(s.At, a.Now().Local())
	if err != nil {
		return nil, err
	}
	config, err := s.Config(name, a.Streams.In)
	if err != nil {
		return nil, err
	}
	fingerprint, err := volumebackup.PinHostKey(c.Context, &config, s.HostKey)
	if err != nil {
		return nil, err
	}
	if fingerprint != "" {
		a.Notef("The server's host key is %s.", fingerprint)
	}
	return volumebackup.OpenCluster(c.Context, config, key, at)
}

// looksLikeURL reports whether name has the form of a backup target's address.
func looksLikeURL(name string) bool {
	return strings.Contains(name, "://") || target.SCPStyle.MatchString(name)
}
