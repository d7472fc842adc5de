package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// Answer is the result of a call. AsOf is nil if the result is live, and otherwise the time of the last contact with a
// master.
type Answer[T any] struct {
	Value T
	AsOf  *time.Time
	// Stale is true if the client allowed a stale result.
	Stale bool
}

const expectedPath = "/api/v1/expected-nodes"

// Stale returns a copy of the client that allows stale reads. A master serves them immediately, even without quorum,
// and reports how old they are.
func (c *HTTP) Stale() *HTTP {
	s := *c
	s.stale = true
	return &s
}

// Below returns a copy of the client for a child cluster. The server forwards the calls.
func (c *HTTP) Below(cluster string) *HTTP {
	b := *c
	b.base += "/clusters/" + url.PathEscape(cluster)
	return &b
}

// Read is like o.Call, but also returns whether the response is live.
func Read[In, Out any](ctx context.Context, c *HTTP, o op.Op[In, Out], in In) (a Answer[Out], err error) {
	a.Stale = c.stale
	a.AsOf, err = o.Spec().Send(ctx, c, in, &a.Value)
	return a, err
}

func errOf(_ op.None, err error) error { return err }

// do sends a request and returns the decoded response.
func do[T any](ctx context.Context, c *HTTP, method, path string, in any) (out T, err error) {
	_, err = c.Do(ctx, method, path, in, &out)
	return out, err
}

func (c *HTTP) remove(ctx context.Context, path string) error {
	_, err := c.Do(ctx, http.MethodDelete, path, nil, nil)
	return err
}

// Status returns the status of the cluster and of the responding node.
func (c *HTTP) Status(ctx context.Context) (Answer[api.Status], error) {
	return Read(ctx, c, api.GetStatus, op.None{})
}

// Nodes lists all nodes, sorted by name.
func (c *HTTP) Nodes(ctx context.Context) (Answer[[]topology.Node], error) {
	return Read(ctx, c, api.ListNodes, op.None{})
}

// Node returns a node by ID or name.
func (c *HTTP) Node(ctx context.Context, ref string) (Answer[topology.Node], error) {
	return Read(ctx, c, api.GetNode, ref)
}

// NodePlan compares what a node runs with the masters' plan for it.
func (c *HTTP) NodePlan(ctx context.Context, ref string) (Answer[workload.NodePlan], error) {
	return Read(ctx, c, api.GetNodePlan, ref)
}

// Drain returns what would happen to a node's instances if it were put into Maintenance.
func (c *HTTP) Drain(ctx context.Context, ref string) (Answer[[]placement.DrainStep], error) {
	return Read(ctx, c, api.GetNodeDrain, ref)
}

// PatchNode applies patch and returns the updated node.
func (c *HTTP) PatchNode(ctx context.Context, ref string, patch api.NodePatch) (topology.Node, error) {
	return api.PatchNode.Call(ctx, c, api.NodeChange{Node: ref, Patch: patch})
}

// RemoveNode removes a node from the cluster, or rejects a pending node.
func (c *HTTP) RemoveNode(ctx context.Context, ref string) (topology.Node, error) {
	return api.RemoveNode.Call(ctx, c, ref)
}

// Containers lists the containers of a node, given by ID or name, or of all nodes if ref is empty. With stats it also
// fetches CPU and memory usage from the nodes.
func (c *HTTP) Containers(ctx context.Context, ref string, stats bool) (Answer[[]workload.Container], error) {
	q := api.ContainersQuery{Stats: stats}
	if ref == "" {
		return Read(ctx, c, api.ListContainers, q)
	}
	return Read(ctx, c, api.ListNodeContainers, api.NodeContainersQuery{Node: ref, ContainersQuery: q})
}

// Topology returns the cluster topology.
func (c *HTTP) Topology(ctx context.Context) (Answer[topology.ClusterTopology], error) {
	return Read(ctx, c, api.GetTopology, op.None{})
}

// PutTopology replaces the cluster's name and configuration.
func (c *HTTP) PutTopology(ctx context.Context, t topology.ClusterTopology) (topology.ClusterTopology, error) {
	return api.PutTopology.Call(ctx, c, api.TopologyChange{Topology: t})
}

// Events lists cluster events, oldest first.
func (c *HTTP) Events(ctx context.Context, q api.EventQuery) (Answer[[]api.Event], error) {
	return Read(ctx, c, api.ListEvents, api.EventsRequest{EventQuery: q})
}

// Alerts lists the active alerts, errors first.
func (c *HTTP) Alerts(ctx context.Context) (Answer[[]workload.Alert], error) {
	return Read(ctx, c, api.ListAlerts, op.None{})
}

// AcknowledgeAlert dismisses an alert about a past event.
func (c *HTTP) AcknowledgeAlert(ctx context.Context, id string) error {
	return errOf(api.AcknowledgeAlert.Call(ctx, c, id))
}

// Tokens lists the join tokens, without their secrets and hashes.
func (c *HTTP) Tokens(ctx context.Context) ([]auth.JoinRecord, error) {
	return api.ListTokens.Call(ctx, c, op.None{})
}

// CreateToken creates a join token. Its secret is returned only in this response.
func (c *HTTP) CreateToken(ctx context.Context, r api.TokenRequest) (api.TokenCreated, error) {
	return api.CreateToken.Call(ctx, c, r)
}

// DeleteToken revokes a join token.
func (c *HTTP) DeleteToken(ctx context.Context, id string) error {
	return errOf(api.DeleteToken.Call(ctx, c, id))
}

// ExpectedNodes lists the expected boards, including those that have joined.
func (c *HTTP) ExpectedNodes(ctx context.Context) ([]topology.ExpectedNode, error) {
	return do[[]topology.ExpectedNode](ctx, c, http.MethodGet, expectedPath, nil)
}

// ExpectNode allows a board to join once with a token for expected boards.
func (c *HTTP) ExpectNode(ctx context.Context, r api.ExpectRequest) (topology.ExpectedNode, error) {
	return do[topology.ExpectedNode](ctx, c, http.MethodPut, expectedPath, r)
}

// DeleteExpectedNode removes an expected board.
func (c *HTTP) DeleteExpectedNode(ctx context.Context, name string) error {
	return c.remove(ctx, expectedPath+"/"+url.PathEscape(name))
}

// leaveLimit is the timeout for Leave, which first stops the node's containers.
const leaveLimit = 3 * time.Minute

// Leave removes the local node from its cluster. It works only over the local socket.
func (c *HTTP) Leave(ctx context.Context) error {
	slow := c.withHeaderTimeout(leaveLimit)
	defer slow.Close()
	slow.opts.Timeout = leaveLimit
	return errOf(api.Leave.Call(ctx, slow, op.None{}))
}

// RecoveryOutlook returns what Recover would do. It works only over the local socket.
func (c *HTTP) RecoveryOutlook(ctx context.Context) (api.RecoveryOutlook, error) {
	return api.GetRecovery.Call(ctx, c, op.None{})
}

// Recover makes the local master start a new epoch. It works only over the local socket, and returns before the node's
// components have restarted.
func (c *HTTP) Recover(ctx context.Context) (api.RecoveryOutlook, error) {
	return api.Recover.Call(ctx, c, op.None{})
}

// Ready returns nil if the server is ready to serve, and the reason otherwise. It does not retry.
func (c *HTTP) Ready(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, c.opts.Timeout)
	defer cancel()
	_, err := c.once(ctx, http.MethodGet, "/readyz", nil, nil)
	return err
}

// Metrics returns the server's metrics in the Prometheus text format.
func (c *HTTP) Metrics(ctx context.Context) ([]byte, error) {
	return do[[]byte](ctx, c, http.MethodGet, "/metrics", nil)
}

// Apps lists the apps.
func (c *HTTP) Apps(ctx context.Context) (Answer[[]workload.AppStatus], error) {
	return Read(ctx, c, api.ListApps, op.None{})
}

// App returns one app with its instances.
func (c *HTTP) App(ctx context.Context, name string) (Answer[api.AppDetail], error) {
	return Read(ctx, c, api.GetApp, name)
}

// Instances lists the instances of an app, or of all apps if app is empty.
func (c *HTTP) Instances(ctx context.Context, app string) (Answer[[]workload.InstanceStatus], error) {
	return Read(ctx, c, api.ListInstances, api.AppQuery{App: app})
}

// Volumes lists the named volumes of an app, or of all apps if app is empty.
func (c *HTTP) Volumes(ctx context.Context, app string) (Answer[[]workload.KeptVolume], error) {
	return Read(ctx, c, api.ListVolumes, api.AppQuery{App: app})
}

// Network describes the cluster network.
func (c *HTTP) Network(ctx context.Context) (Answer[api.Network], error) {
	return Read(ctx, c, api.GetNetwork, op.None{})
}

// NetworkLinks tests the links from the responding node to the other nodes.
func (c *HTTP) NetworkLinks(ctx context.Context) (Answer[[]api.NetworkLink], error) {
	return Read(ctx, c, api.ListNetworkLinks, op.None{})
}

// Addresses lists the addresses at which users reach the cluster.
func (c *HTTP) Addresses(ctx context.Context) (Answer[[]workload.ClusterAddress], error) {
	return Read(ctx, c, api.ListAddresses, op.None{})
}

// AddAddress assigns an unused address to the cluster.
func (c *HTTP) AddAddress(ctx context.Context, address string) error {
	return errOf(api.AddAddress.Call(ctx, c, api.AddressRequest{Address: address}))
}

// AddAddressFollowing is like AddAddress, but the address follows a service, given as APP/SERVICE or "none". The
// cluster may already have the address.
func (c *HTTP) AddAddressFollowing(ctx context.Context, address, service string) error {
	return errOf(api.AddAddress.Call(ctx, c, api.AddressRequest{Address: address, Follow: service}))
}

// RemoveAddress removes an address from the cluster.
func (c *HTTP) RemoveAddress(ctx context.Context, address string) error {
	return errOf(api.RemoveAddress.Call(ctx, c, address))
}

// Revisions lists the stored revisions of an app, newest first.
func (c *HTTP) Revisions(ctx context.Context, name string) (Answer[[]workload.App], error) {
	return Read(ctx, c, api.ListRevisions, name)
}

// deployTimeouts is the limit of a deploy, in multiples of Timeout. The master may ask a registry, and repeats its
// writes after each concurrent deploy.
const deployTimeouts = 3

// Deploy makes app the desired revision. With dryRun it only returns what would happen, assuming that the files in
// changes, such as "config NAME", have new content.
func (c *HTTP) Deploy(ctx context.Context, app workload.App, dryRun bool, changes ...string) (api.Deployment, error) {
	return c.Submit(ctx, api.DeployRequest{App: app, DryRun: dryRun, Changes: changes})
}

// Submit is like Deploy, with all options of the request. The name is that of r.App.
func (c *HTTP) Submit(ctx context.Context, r api.DeployRequest) (api.Deployment, error) {
	r.Name = r.App.Name
	slow := c.withHeaderTimeout(deployTimeouts * c.opts.Timeout)
	defer slow.Close()
	slow.opts.Timeout *= deployTimeouts
	return api.DeployApp.Call(ctx, slow, r)
}

// RollBack makes an older revision the desired one. Revision 0 means the previous revision.
func (c *HTTP) RollBack(ctx context.Context, name string, revision int) (api.Deployment, error) {
	return api.RollBackApp.Call(ctx, c, api.RollbackRequest{App: name, Revision: revision})
}

// Scale sets the replica counts of services.
func (c *HTTP) Scale(ctx context.Context, name string, replicas map[string]int) (api.Deployment, error) {
	return api.ScaleApp.Call(ctx, c, api.ScaleRequest{App: name, Replicas: replicas})
}

// RestartApp recreates the containers of the given services, or of all services if none are given.
func (c *HTTP) RestartApp(ctx context.Context, name string, services []string) (api.Deployment, error) {
	return api.RestartApp.Call(ctx, c, api.RestartRequest{App: name, Services: services})
}

// StopApp stops all containers of an app without removing them.
func (c *HTTP) StopApp(ctx context.Context, name string) (api.Deployment, error) {
	return api.StopApp.Call(ctx, c, api.StopRequest{App: name})
}

// StartApp starts a stopped app.
func (c *HTTP) StartApp(ctx context.Context, name string) (api.Deployment, error) {
	return api.StartApp.Call(ctx, c, api.StartRequest{App: name})
}

// StartEmpty starts an app without the data it had on removed nodes.
func (c *HTTP) StartEmpty(ctx context.Context, name string) (api.Deployment, error) {
	return api.StartApp.Call(ctx, c, api.StartRequest{App: name, Empty: true})
}

// RemoveApp removes an app but keeps its volumes.
func (c *HTTP) RemoveApp(ctx context.Context, name string) error {
	return errOf(api.RemoveApp.Call(ctx, c, name))
}

// ofKind returns the counterpart of an operation on secrets for another kind of file.
func ofKind[In, Out any](o op.Op[In, Out], kind workload.FileKind) *op.Op[In, Out] {
	o.Route = strings.Replace(o.Route, string(workload.KindSecret), string(kind), 1)
	return &o
}

// Files lists the secrets or configs, without their content.
func (c *HTTP) Files(ctx context.Context, kind workload.FileKind) ([]workload.File, error) {
	return ofKind(api.ListSecrets, kind).Call(ctx, c, op.None{})
}

// Config returns a config with its content.
func (c *HTTP) Config(ctx context.Context, name string) (workload.File, error) {
	return api.GetConfig.Call(ctx, c, name)
}

// PutFile stores a secret or config.
func (c *HTTP) PutFile(
	ctx context.Context,
	kind workload.FileKind,
	name string,
	in api.FileContent,
) (api.FileChanged, error) {
	return ofKind(api.PutSecret, kind).Call(ctx, c, api.FileRequest{Name: name, File: in})
}

// TryFile is a dry run of PutFile.
func (c *HTTP) TryFile(
	ctx context.Context,
	kind workload.FileKind,
	name string,
	in api.FileContent,
) (api.FileChanged, error) {
	return ofKind(api.PutSecret, kind).Call(ctx, c, api.FileRequest{Name: name, File: in, DryRun: true})
}

// RemoveFile removes a secret or config.
func (c *HTTP) RemoveFile(ctx context.Context, kind workload.FileKind, name string) error {
	return errOf(ofKind(api.RemoveSecret, kind).Call(ctx, c, name))
}

const blobsPath = "/api/v1/blobs/"

// Images lists the images in the cluster or, if ref is set, the image that ref currently resolves to.
func (c *HTTP) Images(ctx context.Context, ref string) ([]api.ImageStatus, error) {
	return api.ListImages.Call(ctx, c, api.ImagesQuery{Ref: ref})
}

// Image returns an image by ID. If here is true, only the responding master reports whether it has the complete image;
// otherwise all masters do.
func (c *HTTP) Image(ctx context.Context, id string, here bool) (api.ImageStatus, error) {
	return api.GetImage.Call(ctx, c, api.ImageQuery{ID: id, Here: here})
}

// PutImage tags an image after all its blobs have been uploaded.
func (c *HTTP) PutImage(ctx context.Context, ref, digest string) (api.ImageStatus, error) {
	return api.PutImage.Call(ctx, c, api.ImageRequest{Ref: ref, Digest: digest})
}

// RemoveImage removes an image.
func (c *HTTP) RemoveImage(ctx context.Context, id string) error {
	return errOf(api.RemoveImage.Call(ctx, c, id))
}

// PruneImages removes all images that no stored app revision uses.
func (c *HTTP) PruneImages(ctx context.Context) ([]api.ImageStatus, error) {
	return api.PruneImages.Call(ctx, c, op.None{})
}

// BlobUpload returns how much of a blob the server has.
func (c *HTTP) BlobUpload(ctx context.Context, digest string) (api.BlobUpload, error) {
	return api.GetBlobUpload.Call(ctx, c, digest)
}

// BlobSources asks a master which nodes this node should fetch a blob from.
func (c *HTTP) BlobSources(ctx context.Context, digest string, r api.BlobSourcesRequest) (api.BlobSources, error) {
	return api.GetBlobSources.Call(ctx, c, api.BlobSourcesQuery{Digest: digest, Request: r})
}

// Blob opens a blob at offset and returns its total size. An offset at or past the end is a conflict error. Reads fail
// if no data arrives for HTTPOptions.Silence.
func (c *HTTP) Blob(ctx context.Context, digest string, offset int64) (io.ReadCloser, int64, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	head := http.Header{"Accept": {"application/octet-stream"}}
	if offset > 0 {
		head.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}
	res, err := c.sendOnce(ctx, http.MethodGet, blobsPath+digest, nil, head)
	if err != nil {
		cancel(nil)
		return nil, 0, err
	}
	size, ok := wholeSize(res, offset)
	if !ok {
		cancel(nil)
		unexpected := c.notPiccolo(fmt.Errorf("unexpected status %s for a blob range", res.Status))
		return nil, 0, errors.Join(unexpected, res.Body.Close())
	}
	silent := &api.Error{
		Kind:    api.KindUnavailable,
		Message: "fetch a blob from " + c.name + ": no data received for " + c.opts.Silence.String(),
	}
	timer := time.AfterFunc(c.opts.Silence, func() { cancel(silent) })
	return &blobBody{
		alive:  alive{r: res.Body, timer: timer, silence: c.opts.Silence},
		ctx:    ctx,
		cancel: cancel,
		close:  res.Body.Close,
	}, size, nil
}

func wholeSize(res *http.Response, offset int64) (int64, bool) {
	if offset == 0 {
		return res.ContentLength, res.StatusCode == http.StatusOK && res.ContentLength >= 0
	}
	var from, to, size int64
	_, err := fmt.Sscanf(res.Header.Get("Content-Range"), "bytes %d-%d/%d", &from, &to, &size)
	return size, err == nil && res.StatusCode == http.StatusPartialContent && from == offset && to == size-1
}

type blobBody struct {
	alive
	ctx    context.Context
	cancel context.CancelCauseFunc
	close  func() error
}

func (b *blobBody) Read(p []byte) (int, error) {
	n, err := b.alive.Read(p)
	if err != nil && !errors.Is(err, io.EOF) && context.Cause(b.ctx) != nil {
		err = context.Cause(b.ctx)
	}
	return n, err
}

func (b *blobBody) Close() error {
	b.timer.Stop()
	b.cancel(nil)
	return b.close()
}

// WriteBlob uploads body as the part of a blob that starts at offset. size is the total size of the blob. It fails if
// the upload stalls for HTTPOptions.Silence.
func (c *HTTP) WriteBlob(
	ctx context.Context,
	digest string,
	offset, size int64,
	body io.Reader,
) (u api.BlobUpload, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silent := &api.Error{
		Kind:    api.KindUnavailable,
		Message: "send a blob to " + c.name + ": upload stalled for " + c.opts.Silence.String(),
		Hint:    "try again to resume the upload",
	}
	timer := time.AfterFunc(c.opts.Silence, func() { cancel(silent) })
	defer timer.Stop()
	slow := c.withHeaderTimeout(c.opts.Silence)
	defer slow.Close()
	path := fmt.Sprintf("%s%s?offset=%d&size=%d", blobsPath, digest, offset, size)
	sent := io.NopCloser(&alive{r: body, timer: timer, silence: c.opts.Silence})
	r, err := c.request(ctx, http.MethodPatch, path, sent, http.Header{"Content-Type": {"application/octet-stream"}})
	if err != nil {
		return u, err
	}
	r.ContentLength = size - offset
	if r.ContentLength == 0 {
		r.Body = http.NoBody
	}
	res, err := slow.exchange(r)
	if err != nil {
		if errors.Is(context.Cause(ctx), silent) {
			return u, silent
		}
		return u, err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(io.LimitReader(res.Body, maxProblem))
	if err == nil {
		err = json.Unmarshal(text, &u)
	}
	if err != nil {
		return u, c.notPiccolo(fmt.Errorf("cannot decode the response: %w", err))
	}
	return u, nil
}

// snapshotTimeout is the timeout for the first byte of a backup. The master writes and verifies a snapshot first.
const snapshotTimeout = 2 * time.Minute

// Backups lists the cluster's backups.
func (c *HTTP) Backups(ctx context.Context) (Answer[backuprecord.Backups], error) {
	return Read(ctx, c, api.ListBackups, op.None{})
}

// SaveBackup creates a backup and streams it to w. Use clusterbackup.Check to verify that it is complete.
func (c *HTTP) SaveBackup(ctx context.Context, w io.Writer) error {
	slow := c.withHeaderTimeout(snapshotTimeout)
	defer slow.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	head := http.Header{"Accept": {"application/octet-stream"}}
	res, err := slow.send(ctx, http.MethodPost, api.SaveBackup.Spec().Path(), head)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	silent := &api.Error{
		Kind:    api.KindUnavailable,
		Message: "fetch the backup from " + c.name + ": no data received for " + c.opts.Silence.String(),
		Hint:    "try again",
	}
	timer := time.AfterFunc(c.opts.Silence, func() { cancel(silent) })
	defer timer.Stop()
	own := &ownWriter{w: w}
	_, err = io.Copy(own, &alive{r: res.Body, timer: timer, silence: c.opts.Silence})
	switch {
	case err == nil, own.err != nil:
		return own.err
	case errors.Is(context.Cause(ctx), silent):
		return silent
	}
	return c.explain(ctx, err)
}

// withHeaderTimeout returns a copy of c with its own connections and the given response header timeout.
func (c *HTTP) withHeaderTimeout(limit time.Duration) *HTTP {
	slow := *c
	slow.transport = c.transport.Clone()
	slow.transport.ResponseHeaderTimeout = limit
	slow.http = &http.Client{Transport: slow.transport, CheckRedirect: c.http.CheckRedirect}
	return &slow
}

// ownWriter records whether it was used, and its errors, to distinguish them from connection errors.
type ownWriter struct {
	w    io.Writer
	used bool
	err  error
}

func (o *ownWriter) Write(b []byte) (int, error) {
	n, err := o.w.Write(b)
	o.used = true
	o.err = errors.Join(o.err, err)
	return n, err
}

// SetRecoveryKey sets the cluster's public recovery key.
func (c *HTTP) SetRecoveryKey(ctx context.Context, recipient string, replace bool) (backuprecord.RecoveryKey, error) {
	return api.SetRecoveryKey.Call(ctx, c, api.RecoveryKeyRequest{Recipient: recipient, Replace: replace})
}

// AdminTokens lists the admin tokens, without their secrets.
func (c *HTTP) AdminTokens(ctx context.Context) ([]api.AdminToken, error) {
	return api.ListAdminTokens.Call(ctx, c, op.None{})
}

// CreateAdminToken creates an admin token. Its secret is returned only in this response.
func (c *HTTP) CreateAdminToken(ctx context.Context, r api.AdminTokenRequest) (api.AdminTokenCreated, error) {
	return api.CreateAdminToken.Call(ctx, c, r)
}

// DeleteAdminToken revokes an admin token.
func (c *HTTP) DeleteAdminToken(ctx context.Context, id string) error {
	return errOf(api.DeleteAdminToken.Call(ctx, c, id))
}
