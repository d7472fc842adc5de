package adapter

import (
	"context"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/volume"
)

// withVolume lets the first argument of a command name a volume without its app, and lists the app's volumes if that
// argument names none of them.
func withVolume(run kit.ServerFunc) kit.ServerFunc {
	return func(c *ucli.Context, conn *client.HTTP, args []string) error {
		app, _, qualified := strings.Cut(args[0], "/")
		if name := args[0]; !qualified && name != "" && name != "cluster" { // the backup commands reserve "cluster"
			refs := volumeRefs(c.Context, conn, func(v volume.VolumeCopy) bool {
				return v.Volume == name || v.Ref() == name
			})
			switch {
			case len(refs) == 0, slices.Contains(refs, name), kit.HasApp(c.Context, conn, name):
			case c.Command.Name == "rm": // a repeated command could find another app's volume
				return api.NotFoundf("deleting volume %s requires its full name", name).
					WithHint("use %s", strings.Join(refs, " or "))
			case len(refs) > 1:
				return api.Conflictf("several apps have a volume named %s", name).
					WithHint("use %s", strings.Join(refs, " or "))
			default:
				args[0] = refs[0]
			}
		}
		err := run(c, conn, args)
		if !kit.NotFound(err) || !qualified || app == "" {
			return err
		}
		refs := volumeRefs(c.Context, conn, func(v volume.VolumeCopy) bool { return v.App == app })
		if len(refs) == 0 || slices.Contains(refs, args[0]) {
			return err
		}
		e := *kit.Classify(err)
		return e.WithHint("%s", strings.TrimPrefix(e.Hint+"; this app has "+strings.Join(refs, ", "), "; "))
	}
}

func volumeRefs(ctx context.Context, conn *client.HTTP, match func(volume.VolumeCopy) bool) (refs []string) {
	list, _ := volume.List.Call(ctx, conn, volume.VolumeQuery{}) // the command itself reports the error
	for _, v := range list {
		if match(v) && !slices.Contains(refs, v.Ref()) {
			refs = append(refs, v.Ref())
		}
	}
	return refs
}
