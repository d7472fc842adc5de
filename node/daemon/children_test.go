package daemon_test

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/feature/clusters"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// pushTiny pushes an image with one layer, and returns its digest.
func pushTiny(t *testing.T, c *client.HTTP, ref, arch, layer string) string {
	t.Helper()
	var digest string
	upload := func(kind, content string) (descriptor string) {
		digest = fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(content)))
		_, err := c.WriteBlob(bounded(t), digest, 0, int64(len(content)), bytes.NewReader([]byte(content)))
		ok(t, err)
		return fmt.Sprintf(`{"mediaType":"application/vnd.oci.image.%s","digest":%q,"size":%d}`, kind, digest, len(content))
	}
	layers := upload("layer.v1.tar", layer)
	config := upload("config.v1+json", fmt.Sprintf(`{"os":"linux","architecture":%q,"rootfs":{"type":"layers","diff_ids":[%q]}}`, arch, digest))
	upload("", `{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":`+config+`,"layers":[`+layers+`]}`)
	_, err := api.PutImage.Call(bounded(t), c, api.ImageRequest{Ref: ref, Digest: digest})
	ok(t, err)
	return digest
}

// contains waits until the result of an operation, as text, contains a string or no longer does.
func contains[In, Out any](t *testing.T, c *client.HTTP, o op.Op[In, Out], in In, text string, want bool) {
	t.Helper()
	eventually(t, fmt.Sprintf("%s contains %q: %v", o.ID, text, want), func() error {
		out, err := o.Call(bounded(t), c, in)
		if got := fmt.Sprintf("%+v", out); err == nil && strings.Contains(got, text) != want {
			err = fmt.Errorf("got %s; want it to contain %q: %t", got, text, want)
		}
		return err
	})
}

// TestChildrenReceiveImagesAndUpdates covers the images, the policy and the order of updates, and the alerts that come
// back.
func TestChildrenReceiveImagesAndUpdates(t *testing.T) {
	runtest.Slow(t)
	parent, barn, farm := nodetest.New(t, 1), nodetest.New(t, 1), nodetest.New(t, 1)
	hq, none := parent.Master().API(), op.None{}
	for name, child := range map[string]*nodetest.Cluster{"barn": barn, "farm": farm} {
		_, err := child.Master().API().JoinParent(bounded(t), workload.ParentRequest{Master: parent.Init.API, Token: clusterToken(t, parent.Master()), Name: name})
		ok(t, err)
		childIs(t, parent.Master(), name, "connected", live)
	}
	app := everywhere("shop") // no sub runs it, so the image need not be real
	app.Services[0].Spec.Image = "shop:2"
	deploy := func() {
		t.Helper()
		_, err := hq.PutClusterApp(bounded(t), workload.ClusterApp{App: app})
		ok(t, err)
	}

	own := pushTiny(t, farm.Master().API(), "shop:2", runtime.GOARCH, "own")
	ok(t, farm.Master().Stop())
	first := pushTiny(t, hq, "shop:2", runtime.GOARCH, "first")
	deploy()
	pushTiny(t, hq, "shop:2", "s390x", "second")
	pruned, err := api.PruneImages.Call(bounded(t), hq, none)
	if ok(t, err); len(pruned) != 1 || pruned[0].Digest == first {
		t.Errorf("pruned %+v", pruned)
	}
	_, err = clusters.PutPolicy.Call(bounded(t), hq, clusters.PolicyRequest{Selector: map[string]string{"name": "farm"}, Policy: clusters.Policy{
		Rules: []alerting.Rule{{Name: "always", When: "true", For: new(topology.Duration)}}, Config: clusters.PolicySettings{Rebalance: "off"},
	}})
	ok(t, err)
	farm.Master().Start()
	there := farm.Master().API()
	contains(t, there, api.ListApps, none, "parent.internal/shop:2-"+first[7:19]+"@"+first, true)
	contains(t, there, api.ListImages, api.ImagesQuery{Ref: "shop:2"}, own, true)
	contains(t, hq, clusters.GetPolicy, none, "Clusters:[{Cluster:farm Current:true", true)
	contains(t, there, api.GetTopology, none, "Rebalance:off", true)
	contains(t, there, api.ListAlerts, none, "ID:Rule-parent.always Kind:Rule/parent/always", true)
	contains(t, hq, api.ListAlerts, none, "cluster farm: parent/always", true)
	contains(t, there, api.ListAudit, api.AuditQuery{}, "apply policy", true)

	_, err = clusters.PutPolicy.Call(bounded(t), hq, clusters.PolicyRequest{Selector: map[string]string{"name": "barn"}})
	ok(t, err)
	contains(t, hq, api.ListAlerts, none, "cluster farm: parent/always", false)
	contains(t, there, api.GetTopology, none, "Rebalance:off", true)

	contains(t, hq, api.ListClusterApps, none, "{Cluster:barn Current:true State:Running", true)
	pushTiny(t, hq, "shop:2", "s390x", "second")
	deploy()
	contains(t, hq, api.ListClusterApps, none, "built for linux/s390x", true)
	contains(t, hq, api.ListClusterApps, none, "{Cluster:farm Current:false State:Running Down:false Failing:false Reason:the update stopped because barn rejected it", true)
	contains(t, hq, api.ListAlerts, none, "ClusterUpdateStopped", true)
	third := pushTiny(t, hq, "shop:2", runtime.GOARCH, "third")
	deploy()
	contains(t, there, api.ListApps, none, third, true)
	contains(t, hq, api.ListAlerts, none, "ClusterUpdateStopped", false)

	marked := pushTiny(t, holder(t, parent, "ci", auth.Rights{Role: auth.RoleOperator}), "shop:2", runtime.GOARCH, "an operator's")
	deploy()
	contains(t, there, api.ListApps, none, marked, true)
	root := everywhere("root")
	root.Services[0].Spec.Image, root.Services[0].Spec.Privileged = "parent.internal/shop:2-"+marked[7:19], true
	if _, err := there.Deploy(bounded(t), root, true); err == nil || !strings.Contains(err.Error(), "pushed its image") {
		t.Errorf("an app with host access may use the operator's image: %v", err)
	}
	// The administrator trusts the digest. The second time, the child's app with host access already uses the name.
	for revision := range 2 {
		spec := &app.Services[0].Spec
		spec.Image, spec.Privileged, spec.Hostname = "shop:2@"+marked, true, fmt.Sprint("trusted", revision)
		deploy()
		contains(t, there, api.ListRevisions, "shop", spec.Hostname, true)
	}
}
