package operation

import (
	"context"
	"io"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
)

// inputTimeout is how long a new leader waits for a client to repeat its request. A client needs up to 40 s to notice
// that its master has lost power.
const inputTimeout = 2 * time.Minute

// requestKey holds the Request of an operation that is not recorded.
type requestKey struct{}

// Secret returns Request.Secret to an attempt. After a change of the leader, it waits until the client has sent it
// again. noun names the secret for the user.
func Secret(ctx context.Context, noun string) (secret string, err error) {
	a, ok := attemptOf(ctx)
	if !ok {
		r, _ := ctx.Value(requestKey{}).(Request)
		return r.Secret, nil
	}
	err = a.awaitInput(ctx, noun, func(x *run) bool {
		secret = x.secret
		return secret != ""
	})
	return secret, err
}

// Upload is like Secret for Request.Upload. Each upload serves one attempt, so a second call makes the client send it
// again. Reading fails when ctx ends.
func Upload(ctx context.Context, noun string) (io.Reader, error) {
	a, ok := attemptOf(ctx)
	if !ok {
		r, _ := ctx.Value(requestKey{}).(Request)
		return r.Upload, nil
	}
	var next *upload
	err := a.awaitInput(ctx, noun, func(x *run) bool {
		x.taken.reject()
		next = x.offered
		x.taken, x.offered = next, nil
		return next != nil
	})
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = next.out.CloseWithError(context.Cause(ctx)) })
	return next, nil
}

// awaitInput waits until take, which is called with l.mu held, returns true.
func (a attempt) awaitInput(ctx context.Context, noun string, take func(*run) bool) error {
	timeout := time.After(inputTimeout)
	// The first attempt may begin just before its request has supplied the input.
	announce := time.After(time.Second)
	for {
		changed := a.changed.Next()
		a.mu.Lock()
		taken := take(a.runOf(a.id))
		a.mu.Unlock()
		if taken {
			return nil
		}
		select {
		case <-changed:
		case <-announce:
			op.Report(ctx, op.Progress{Text: "waiting for the client to send " + noun + " again"})
		case <-timeout:
			return api.Unavailablef("the operation was interrupted, and its client has not sent %s again", noun).
				WithHint("run the command again")
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// supply passes the input of a request to the attempts of an operation.
func (l *leader) supply(id, secret string, u *upload) {
	row, _ := l.records.Get(id)
	l.mu.Lock()
	defer l.mu.Unlock()
	x := l.runOf(id)
	if row.Value.State != Running || !x.ended.IsZero() {
		return
	}
	if x.secret == "" {
		x.secret = secret
	}
	if u != nil { // the client has given up its earlier requests, but their connections may still seem open
		x.offered.reject()
		x.taken.reject()
		x.offered = u
	}
	l.changed.Notify()
}

// upload passes the body of a request to an attempt. A pipe separates them, so that an attempt can end while the
// client stalls, and never reads the body after the request has ended.
type upload struct {
	body       io.Reader
	endRequest context.CancelCauseFunc
	in         *io.PipeReader
	out        *io.PipeWriter
	start      sync.Once
	copying    sync.WaitGroup
}

func newUpload(body io.Reader, endRequest context.CancelCauseFunc) *upload {
	u := &upload{body: body, endRequest: endRequest}
	u.in, u.out = io.Pipe()
	return u
}

var errUploadBroken = api.Interruptedf("the upload was interrupted").WithHint("send it again")

func (u *upload) Read(b []byte) (int, error) {
	u.start.Do(func() { u.copying.Go(u.copy) })
	return u.in.Read(b)
}

func (u *upload) copy() {
	if _, err := io.Copy(u.out, u.body); err != nil {
		_ = u.out.CloseWithError(errUploadBroken)
	}
	_ = u.out.Close() // does not replace an error
}

// reject fails the attempt that reads the upload, and its request. It does nothing if u is nil.
func (u *upload) reject() {
	if u != nil {
		_ = u.out.CloseWithError(errUploadBroken)
		u.endRequest(errUploadBroken)
	}
}

// release returns when the body is no longer read.
func (u *upload) release() {
	u.start.Do(func() {})
	_ = u.out.CloseWithError(errUploadBroken)
	u.copying.Wait()
}
