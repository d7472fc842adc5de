package appcmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/clusters"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// pastOfChildren is like past, for an app of child clusters. It sets a.inChildren and a.parentTooOld.
func (a *Commands) pastOfChildren(ctx context.Context, conn *client.HTTP, app string) (compose.Past, error) {
	var err error
	a.inChildren, err = deploy.GetClusterAppMounts.Call(ctx, conn, app)
	if err != nil && kit.NotFound(err) {
		a.parentTooOld = true
		err = nil
	}
	past := deploy.Past([]workload.App{a.inChildren}, nil)
	past.InChildren = true
	return past, err
}

// homeInChildren is like home, for an app of child clusters. They have none of this cluster's nodes, so a service gets
// no pin. It keeps its host paths, even if it is deployed from another directory.
func (a *Commands) homeInChildren(service string) compose.Home {
	home := compose.Home{Paths: map[string]string{}}
	if s := a.inChildren.Service(service); s != nil {
		for _, m := range s.Spec.Mounts {
			if m.Type == workload.MountBind && m.HoldsData() {
				home.Paths[m.Target] = m.Source
			}
		}
	}
	return home
}

// replacesHostPaths reports whether a service gets project files that release 1.0 has left to host paths. That release
// sent only small read-only files.
func replacesHostPaths(s workload.Service) bool {
	isOwn := func(m workload.Mount) bool { return workload.PathWithin(m.Source, workload.AppsDir) }
	return slices.ContainsFunc(s.Spec.Mounts, isOwn) ||
		slices.ContainsFunc(s.Spec.Secrets, workload.SecretUse.FromProject)
}

// deployToChildren deploys an app to the child clusters.
func (a *Commands) deployToChildren(c *ucli.Context, conn *client.HTTP, files []string) error {
	if c.IsSet("convert-paths") { // a parent may not read the files of a child's containers
		return api.Invalidf("flags --clusters and --convert-paths cannot be combined: each child converts its files").
			WithHint("in every child, run `piccolo deploy --convert-paths` as its own administrator; " +
				"here, run `piccolo cluster app rm APP`, and deploy with --clusters again; " +
				"then run `piccolo app rm APP` in every child, which starts this cluster's app on the converted files")
	}
	for _, other := range []string{"dry-run", "build", "push", "force-recreate", "wait"} {
		if c.IsSet(other) {
			return api.Invalidf("flags --clusters and --%s cannot be combined", other).
				WithHint("run `piccolo --cluster NAME deploy --%s` for a single cluster", other)
		}
	}
	selector := map[string]string{}
	if text := c.String("clusters"); text != workload.AllClusters {
		var err error
		if selector, _, err = kit.ParseLabels(strings.Split(text, ","), false); err != nil {
			return api.Invalidf("flag --clusters: %w", err).WithHint("use KEY=VALUE, name=NAME or all")
		}
	}
	read, err := a.readCompose(c, conn, files)
	if err != nil {
		return err
	}
	if a.parentTooOld && slices.ContainsFunc(read.App.Services, replacesHostPaths) {
		return api.Conflictf("this cluster is too old to send directories or writable files to child clusters").
			WithHint("run `piccolo upgrade RELEASE`, or mount host paths by their absolute names")
	}
	if read.Selected != nil {
		return api.Invalidf("flag --clusters deploys a whole app").WithHint("omit the services")
	}
	if len(read.Builds) > 0 {
		return api.Invalidf("service %s is built from a directory that exists only on this machine",
			read.Builds[0].Service).
			WithHint("use an image that the child clusters can pull")
	}
	if err := deploy.DeliverToChildren(&read, a.inChildren); err != nil {
		return err
	}
	app := workload.ClusterApp{App: read.App, Selector: selector}
	for _, f := range read.Files {
		if !f.Own {
			return api.Invalidf("%s %s has an explicit name in the Compose file "+
				"and could overwrite an existing one in the child clusters", f.Kind, f.Name).
				WithHint("remove its `name:`, or create it in each cluster with `piccolo --cluster NAME %s create`",
					f.Kind)
		}
		app.Files = append(app.Files, workload.ClusterFile{Kind: f.Kind, Name: f.Name, Content: f.Content})
	}
	before, err := conn.ClusterApps(c.Context)
	if err != nil {
		return err
	}
	st, err := conn.PutClusterApp(c.Context, app)
	if err != nil {
		return err
	}
	for _, old := range before {
		for _, was := range old.Clusters {
			sameCluster := func(c workload.ClusterAppState) bool { return c.Cluster == was.Cluster }
			if old.Name == st.Name && !slices.ContainsFunc(st.Clusters, sameCluster) {
				a.remarks.warn("cluster " + was.Cluster + " no longer matches and will remove the app; " +
					"its volumes are kept")
			}
		}
	}
	return a.Print(st, func(w io.Writer) {
		a.WriteOutput(w, clusters.AppTable(st))
		fmt.Fprintln(w, "\nRun `piccolo cluster app ls` to see the progress.")
	})
}
