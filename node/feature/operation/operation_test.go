package operation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

func TestMain(m *testing.M) { storetest.Main(m) }

// cluster has the kind "paint", whose attempts the test supplies.
type cluster struct {
	*featuretest.Cluster
	t        *testing.T
	s        *Service
	attempts atomic.Int32
	// proceed lets the attempts that call pause continue.
	proceed chan struct{}
}

var anna = auth.Admin("anna")

func start(t *testing.T, work func(*cluster, context.Context) (string, error), more ...func(*feature.Host)) *cluster {
	t.Parallel()
	c := &cluster{t: t, proceed: make(chan struct{})}
	attempt := func(ctx context.Context, _ auth.Principal, _ string) (string, error) {
		c.attempts.Add(1)
		return work(c, ctx)
	}
	c.Cluster = featuretest.Start(t, append(more, func(h *feature.Host) {
		c.s = Of(h)
		c.s.Define(Kind{Name: "paint", Needs: auth.AppsWrite, Joinable: true, Work: WorkOf(attempt)})
	})...)
	return c
}

// pause is an attempt that waits for the test.
func (c *cluster) pause(ctx context.Context) (string, error) {
	op.Report(ctx, op.Progress{Text: "paused"})
	select {
	case <-c.proceed:
		return "painted", nil
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
}

func paint(id string) Request {
	plan := func() (any, error) { return "red", nil }
	return Request{ID: id, Kind: "paint", App: "shop", Summary: "paint shop", Plan: plan}
}

// begin sends a request. The returned function waits for its result.
func (c *cluster) begin(ctx context.Context, p auth.Principal, r Request) (wait func() (string, error)) {
	var result string
	ended := make(chan error, 1)
	go func() { ended <- c.s.Do(ctx, p, r, &result) }()
	return func() (string, error) {
		err := <-ended
		return result, err
	}
}

func (c *cluster) awaitStep(text string) (o Operation) {
	c.t.Helper()
	runtest.Until(c.t, "an operation reports "+text, func() bool {
		list, _ := c.s.list(c.t.Context(), anna, op.None{})
		at := slices.IndexFunc(list, func(o Operation) bool { return o.Progress != nil && o.Progress.Text == text })
		if at >= 0 {
			o = list[at]
		}
		return at >= 0
	})
	return o
}

func (c *cluster) wantEnd(id, state string) {
	c.t.Helper()
	if o, err := c.s.wait(c.t.Context(), anna, id); err != nil || o.State != state {
		c.t.Errorf("got %+v and %v, want the state %s", o, err, state)
	}
}

func TestRepeatedAndEqualRequestsShareOneOperation(t *testing.T) {
	c := start(t, (*cluster).pause)
	connection, disconnect := context.WithCancel(t.Context())
	first := c.begin(connection, anna, paint("first"))
	c.awaitStep("paused")
	disconnect()
	if _, err := first(); !errors.Is(err, context.Canceled) {
		t.Fatalf("the disconnected request returned %v", err)
	}
	equal := c.begin(t.Context(), anna, paint("second"))
	runtest.Until(t, "the equal request has joined", func() bool { _, ok := c.s.find("second"); return ok })
	close(c.proceed)

	for _, wait := range []func() (string, error){
		equal, c.begin(t.Context(), anna, paint("first")), c.begin(t.Context(), anna, paint("second")),
	} {
		if result, err := wait(); result != "painted" || err != nil {
			t.Errorf("got %q and %v, want the result", result, err)
		}
	}
	if n := c.attempts.Load(); n != 1 {
		t.Errorf("the work was done %d times, want once", n)
	}

	other := paint("first")
	other.Options = "blue"
	c.WantError(c.s.Do(t.Context(), anna, other, new(string)), api.KindConflict, "belongs to another request")
	c.WantError(c.s.Do(t.Context(), auth.Admin("ben"), paint("first"), new(string)), api.KindConflict, "another request")
	c.Must(c.s.Do(t.Context(), anna, paint("third"), new(string)))
	if n := c.attempts.Load(); n != 2 {
		t.Errorf("got %d attempts after a new request, want 2", n)
	}
}

func TestRequestWithoutIDEndsWithItsCaller(t *testing.T) {
	c := start(t, (*cluster).pause)
	connection, disconnect := context.WithCancel(t.Context())
	wait := c.begin(connection, anna, paint(""))
	o := c.awaitStep("paused")
	disconnect()
	_, _ = wait()
	c.wantEnd(o.ID, Canceled)
}

func TestRefusedRequestStoresNothing(t *testing.T) {
	c := start(t, (*cluster).pause)
	r := paint("id")
	r.Plan = func() (any, error) { return nil, api.NotFoundf("no brush") }
	c.WantError(c.s.Do(t.Context(), anna, r, new(string)), api.KindNotFound, "no brush")
	if all := c.s.Records(); len(all) > 0 {
		t.Errorf("got the records %+v", all)
	}
}

func TestNextAttemptGetsTheCheckpointAndCannotBeCanceled(t *testing.T) {
	c := start(t, func(c *cluster, ctx context.Context) (string, error) {
		var coats int
		if err := Load(ctx, &coats); err != nil || coats > 0 {
			return c.pause(ctx)
		}
		return "", errors.Join(Commit(ctx, 1), api.Interruptedf("the node restarts"))
	})
	wait := c.begin(t.Context(), anna, paint("id"))
	if o := c.awaitStep("paused"); o.Cancelable {
		t.Error("a committed operation is listed as cancelable")
	}
	_, err := Cancel.Call(t.Context(), c.As(auth.RoleAdmin), "id")
	c.WantError(err, api.KindConflict, "cannot be undone")
	close(c.proceed)
	if result, err := wait(); result != "painted" || err != nil || c.attempts.Load() != 2 {
		t.Errorf("got %q and %v after %d attempts", result, err, c.attempts.Load())
	}
}

func TestCanceledOperationCannotCommit(t *testing.T) {
	c := start(t, func(c *cluster, ctx context.Context) (string, error) {
		_, _ = c.pause(ctx)
		return "", Commit(context.WithoutCancel(ctx), 1)
	})
	wait := c.begin(t.Context(), anna, paint("id"))
	c.awaitStep("paused")
	_, err := runCancel(t.Context(), c.As(auth.RoleOperator, "shop"), "id")
	c.Must(err)
	_, err = wait()
	c.WantError(err, api.KindConflict, "paint shop: canceled by operator")
}

func TestAbortDecidesHowACanceledOperationEnds(t *testing.T) {
	abort := func(_ context.Context, _ auth.Principal, wantedState string) (any, error) {
		return nil, map[string]error{Canceled: ErrCanceled, Failed: api.Conflictf("it still runs")}[wantedState]
	}
	began := make(chan struct{})
	work := func(ctx context.Context, _ auth.Principal, _ string) (any, error) {
		began <- struct{}{}
		<-ctx.Done()
		return nil, context.Cause(ctx)
	}
	c := start(t, nil, func(h *feature.Host) {
		Of(h).Define(Kind{Name: "job", Needs: auth.AppsWrite, Work: WorkOf(work), Abort: WorkOf(abort)})
	})
	for _, state := range []string{Canceled, Done, Failed} {
		plan := func() (any, error) { return state, nil }
		wait := c.begin(t.Context(), anna, Request{ID: state, Kind: "job", Summary: "run a job", Plan: plan})
		<-began
		c.Must(c.s.cancel(t.Context(), anna, state))
		c.wantEnd(state, state)
		if _, err := wait(); state == Failed {
			c.WantError(err, api.KindConflict, "it still runs")
		}
	}
}

func TestDetachedOperationOutlastsACallerWithoutID(t *testing.T) {
	var c *cluster
	work := func(ctx context.Context, _ auth.Principal, _ string) (string, error) { return c.pause(ctx) }
	c = start(t, nil, func(h *feature.Host) {
		Of(h).Define(Kind{Name: "job", Needs: auth.AppsWrite, Detached: true, Work: WorkOf(work)})
	})
	request := paint("")
	request.Kind = "job"
	connection, disconnect := context.WithCancel(t.Context())
	wait := c.begin(connection, anna, request)
	id := c.awaitStep("paused").ID
	disconnect()
	if _, err := wait(); !errors.Is(err, context.Canceled) {
		t.Errorf("the request returned %v, want context.Canceled", err)
	}
	if o, err := c.s.get(t.Context(), anna, id); err != nil || !o.Cancelable {
		t.Errorf("got %+v and %v, want an operation that was not canceled", o, err)
	}
	close(c.proceed)
	c.wantEnd(id, Done)
}

func TestOperationsRespectTheRightsOnTheirApp(t *testing.T) {
	c := start(t, (*cluster).pause)
	ctx, viewer, stranger := t.Context(), c.As(auth.RoleViewer), c.As(auth.RoleOperator, "blog")
	wait := c.begin(ctx, anna, paint("id"))
	c.awaitStep("paused")
	if list, err := List.Call(ctx, stranger, op.None{}); err != nil || len(list) > 0 {
		t.Errorf("the operator of another app sees %+v, %v", list, err)
	}
	_, err := Wait.Call(ctx, stranger, "id")
	c.WantError(err, api.KindNotFound, "not found")
	_, err = Cancel.Call(ctx, stranger, "id")
	c.WantError(err, api.KindNotFound, "not found")
	_, err = Cancel.Call(ctx, viewer, "id")
	c.WantError(err, api.KindDenied, "apps:write")

	close(c.proceed)
	_, err = wait()
	c.Must(err)
	if o, err := Get.Call(ctx, viewer, "id"); err != nil || o.State != Done || o.Result != nil {
		t.Errorf("a viewer sees %+v and %v, want the state without the result", o, err)
	}
	if o, err := Get.Call(ctx, c.As(auth.RoleOperator, "shop"), "id"); string(o.Result) != `"painted"` {
		t.Errorf("the app's operator sees %+v and %v, want the result", o, err)
	}
}

func TestAuthorsLossOfRightsCancelsTheOperation(t *testing.T) {
	var revoked, limited atomic.Bool
	c := start(t, (*cluster).pause, func(h *feature.Host) {
		h.Reauthenticate = func(_ context.Context, p auth.Principal) (auth.Principal, error) {
			switch {
			case p.TokenID == "revoked" && revoked.Load():
				return auth.Principal{}, auth.ErrUnauthenticated
			case p.TokenID == "limited" && limited.Load():
				return auth.Holder(p.ID, auth.Rights{Role: auth.RoleOperator, Apps: []string{"blog"}}), nil
			}
			return p, nil
		}
	})
	for id, change := range map[string]*atomic.Bool{"revoked": &revoked, "limited": &limited} {
		author := anna
		author.TokenID = id
		wait := c.begin(t.Context(), author, paint(id))
		c.awaitStep("paused")
		change.Store(true)
		c.Skip(recheckInterval)
		_, err := wait()
		c.WantError(err, api.KindConflict, "has lost the key or the permission")
	}
}

func (c *cluster) term() store.Term {
	l, err := c.s.leading(c.t.Context())
	c.Must(err)
	return l.writer.Term
}

// inherit stores an operation as an earlier leader would have left it.
func (c *cluster) inherit(r Request, epoch, term uint64) {
	record := Record{Author: anna, Epoch: epoch, Term: term, Digest: r.digest(), Plan: json.RawMessage(`"red"`)}
	record.Operation = Operation{ID: r.ID, Kind: r.Kind, User: anna.User(), State: Running}
	c.Must(records.Commit(c.t.Context(), c.s.records.Put(r.ID, 0, record)))
}

func TestNewLeaderGetsTheSecretFromTheClientAndNeverStoresIt(t *testing.T) {
	c := start(t, func(_ *cluster, ctx context.Context) (string, error) {
		secret, err := Secret(ctx, "the key")
		return fmt.Sprint(len(secret)), errors.Join(err, Commit(ctx, 1))
	})
	r := paint("id")
	r.Secret = "hunter2"
	c.inherit(r, c.Master.Epoch().Number, c.term().Since)
	c.awaitStep("waiting for the client to send the key again")
	if result, err := c.begin(t.Context(), anna, r)(); result != "7" || err != nil {
		t.Errorf("got %q and %v, want the length of the secret", result, err)
	}
	r.ID = "fresh"
	c.Must(c.s.Do(t.Context(), anna, r, new(string)))
	if stored, _ := json.Marshal(c.s.Records()); strings.Contains(string(stored), r.Secret) {
		t.Errorf("the secret is stored: %s", stored)
	}
}

func TestOperationFromAnotherEpochOrFromBeforeAnOlderLeaderFails(t *testing.T) {
	c := start(t, (*cluster).pause)
	c.inherit(paint("restored"), c.Master.Epoch().Number+1, c.term().Number)
	c.wantEnd("restored", Failed)
	c.inherit(paint("ignored"), c.Master.Epoch().Number, c.term().Since-1)
	c.wantEnd("ignored", Failed)
	if n := c.attempts.Load(); n > 0 {
		t.Errorf("got %d attempts, want none", n)
	}
}

func TestBrokenUploadIsSentAgain(t *testing.T) {
	c := start(t, func(_ *cluster, ctx context.Context) (string, error) {
		upload, err := Upload(ctx, "the archive")
		if err != nil {
			return "", err
		}
		text, err := io.ReadAll(upload)
		return string(text), err
	})
	r := paint("id")
	r.Upload = io.MultiReader(strings.NewReader("wh"), iotest.ErrReader(io.ErrUnexpectedEOF))
	if _, err := c.begin(t.Context(), anna, r)(); !errors.Is(err, op.ErrInterrupted) {
		t.Fatalf("got %v, want an interruption", err)
	}
	r.Upload = strings.NewReader("whole")
	if result, err := c.begin(t.Context(), anna, r)(); result != "whole" || err != nil {
		t.Errorf("got %q and %v, want the whole upload", result, err)
	}
}

func TestBusyAppDisplacesOnlyItsOwnRecords(t *testing.T) {
	c := start(t, func(*cluster, context.Context) (string, error) { return "", nil })
	quiet := paint("quiet")
	quiet.App = "blog"
	c.Must(c.s.Do(t.Context(), anna, quiet, new(string)))
	for i := range maxRecords + 1 {
		c.Must(c.s.Do(t.Context(), anna, paint(fmt.Sprint("busy-", i)), new(string)))
	}
	if n := len(c.s.Records()); n != maxRecords {
		t.Errorf("got %d records, want %d", n, maxRecords)
	}
	for id, want := range map[string]bool{"quiet": true, "busy-0": false, "busy-1": false, "busy-2": true} {
		if _, kept := c.s.find(id); kept != want {
			t.Errorf("%s: kept = %t, want %t", id, kept, want)
		}
	}
	running := store.Record[Record]{Value: Record{Operation: Operation{State: Running}}}
	if old, ok := displaced([]store.Record[Record]{running}); ok {
		t.Errorf("a running operation is displaced: %+v", old)
	}
}

func TestInterruptedCommandCancelsItsOperation(t *testing.T) {
	c := start(t, (*cluster).pause)
	command, interrupt := context.WithCancel(t.Context())
	var id string
	err := Call(command, c.As(auth.RoleAdmin), func(chosen string) error {
		id = chosen
		wait := c.begin(command, anna, paint(id))
		c.awaitStep("paused")
		interrupt()
		_, err := wait()
		return err
	})
	if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "is being canceled") {
		t.Errorf("got %v", err)
	}
	c.wantEnd(id, Canceled)
}

func TestOlderMasterMakesTheRequestDoTheWork(t *testing.T) {
	c := start(t, func(_ *cluster, ctx context.Context) (string, error) {
		secret, err := Secret(ctx, "the key")
		return secret, errors.Join(err, Commit(ctx, 1))
	})
	hello := c.Main.Hello()
	hello.Format = topology.OldestFormat
	c.attach(hello)

	_, err := NewID(t.Context(), c.As(auth.RoleAdmin), "replacements")
	c.WantError(err, api.KindConflict, "piccolo on main is too old")
	var result string
	c.Must(Call(t.Context(), c.As(auth.RoleAdmin), func(id string) error {
		r := paint(id)
		r.Secret = "key" + id
		return c.s.Do(t.Context(), anna, r, &result)
	}))
	if result != "key" || len(c.s.Records()) > 0 {
		t.Errorf("got %q and the records %+v, want the result, no ID and no record", result, c.s.Records())
	}
}

func TestRequestWithIDHappensOnceBesideAnOlderMaster(t *testing.T) {
	c := start(t, func(*cluster, context.Context) (string, error) { return "painted", nil })
	c.Must(c.s.Do(t.Context(), anna, paint("stored"), new(string)))
	hello := c.Main.Hello()
	hello.Format = topology.OldestFormat
	c.attach(hello)

	if result, err := c.begin(t.Context(), anna, paint("stored"))(); result != "painted" || err != nil {
		t.Errorf("got %q and %v, want the stored result", result, err)
	}
	c.WantError(c.s.Do(t.Context(), anna, paint("new"), new(string)), api.KindConflict, "too old")
	if n := c.attempts.Load(); n != 1 {
		t.Errorf("the work was done %d times, want once", n)
	}
}

// unreachable fails every request.
type unreachable struct{ op.Doer }

func (unreachable) Do(context.Context, string, string, any, any) (*time.Time, error) {
	return nil, api.Unavailablef("no answer")
}

func TestClientChoosesNoIDUnlessItKnowsTheMasters(t *testing.T) {
	if id, err := NewID(t.Context(), unreachable{}, "operations"); id != "" || err == nil {
		t.Errorf("got %q and %v, want an error", id, err)
	}
}

func TestFullStoreServesOnlyAKindThatNeedsNoRecord(t *testing.T) {
	sweep := func(context.Context, auth.Principal, string) (string, error) { return "swept", nil }
	c := start(t, (*cluster).pause, func(h *feature.Host) {
		Of(h).Define(Kind{Name: "sweep", Needs: auth.AppsWrite, NeedsNoRecord: true, Work: WorkOf(sweep)})
	})
	c.Full.Store(true)
	r := paint("id")
	if err := c.s.Do(t.Context(), anna, r, new(string)); !errors.Is(err, store.ErrDiskFull) {
		t.Errorf("got %v, want ErrDiskFull", err)
	}
	r.Kind = "sweep"
	if result, err := c.begin(t.Context(), anna, r)(); result != "swept" || err != nil {
		t.Errorf("got %q and %v, want the result", result, err)
	}
}

// attach opens a session of the master's own node, and waits until its record has the format of hello.
func (c *cluster) attach(hello workload.Hello) {
	runtest.Run(c.t, "the session", func(ctx context.Context) error {
		receive := func() (workload.Answer, error) {
			<-ctx.Done()
			return workload.Answer{}, io.EOF
		}
		_ = c.Master.Attach(ctx, featuretest.Connection, hello, func(workload.Notice) error { return nil }, receive)
		return nil
	})
	runtest.Until(c.t, "the format is recorded", func() bool { return c.Main.Record().Format == hello.Format })
}
