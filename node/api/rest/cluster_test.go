package rest_test

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"sync"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// cluster is a master and its sub "board", which has joined but does not run.
type cluster struct {
	*featuretest.Cluster
	board *featuretest.Node
}

func start(t *testing.T, features ...func(*feature.Host)) *cluster {
	t.Helper()
	c := featuretest.Start(t, features...)
	return &cluster{c, c.Join("board")}
}

// startSub returns a cluster whose API is the sub's.
func startSub(t *testing.T) *cluster {
	c := start(t)
	c.Service = c.board.SubService()
	return c
}

// startQuiet returns a cluster whose feed has both nodes and one event, and changes only when the test publishes.
func startQuiet(t *testing.T) *cluster {
	c := start(t)
	var err error
	c.Hub, err = feed.New(feed.Options{})
	must(t, err)
	t.Cleanup(c.Hub.Close)
	for _, n := range c.Master.Nodes() {
		must(t, c.Hub.Publish(feed.KindNode, n.ID, n))
	}
	must(t, c.Hub.Log(api.Event{At: c.Now(), Kind: "NodeStatus", Node: "board", Message: "Ready"}))
	return c
}

// putBlob stores a blob on the master and returns its digest.
func (c *cluster) putBlob(content string) string {
	digest := fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(content)))
	_, err := c.Service.Blobs.WriteBlob(digest, 0, int64(len(content)), strings.NewReader(content))
	c.Must(err)
	return digest
}

// putImage stores the blobs of an image and returns the digest of its manifest.
func (c *cluster) putImage() string {
	const config, layer = `{"os":"linux","architecture":"amd64"}`, "layer"
	return c.putBlob(fmt.Sprintf(`{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json",
		"config":{"mediaType":"application/vnd.oci.image.config.v1+json","digest":%q,"size":%d},
		"layers":[{"mediaType":"application/vnd.oci.image.layer.v1.tar","digest":%q,"size":%d}]}`,
		c.putBlob(config), len(config), c.putBlob(layer), len(layer)))
}

type panicking struct{ api.Knowledge }

func (panicking) Nodes() []topology.Node { panic("secret inside") }

// stalling calls wait before it lists containers.
type stalling struct {
	api.Knowledge
	wait func()
}

func (s stalling) Containers(node string) []workload.Container {
	s.wait()
	return s.Knowledge.Containers(node)
}

// stall blocks a request for containers until release is called.
func (c *cluster) stall() (entered <-chan struct{}, release func()) {
	in, out := make(chan struct{}), make(chan struct{})
	c.Service.Knowledge = stalling{c.Service.Knowledge, sync.OnceFunc(func() { close(in); <-out })}
	return in, func() { close(out) }
}
