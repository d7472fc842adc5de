package clusters

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology/doubling"
)

const (
	// maxDelivery is the maximum size in bytes of an app with its files, or of a policy.
	maxDelivery = store.MaxValueBytes + 1<<10
	// maxReason is the maximum length in bytes of a child's rejection, and maxAnswer that of any other response.
	maxReason = 2 << 10
	maxAnswer = 4 << 20
	// What a child rejected is sent again after firstResend. The delay doubles up to lastResend, because an app may be
	// large and the link slow.
	firstResend = time.Minute
	lastResend  = time.Hour
	// giveTimeout is how long a child may take to accept a delivery, which can involve registry requests.
	giveTimeout = 10 * time.Minute
)

// version is a revision of an app or of the policy, or the order to remove it.
type version struct {
	revision workload.ClusterRevision
	removed  bool
}

// delivery is an app or policy that a child must receive.
type delivery struct {
	// name is the app's name, or policyName.
	name string
	version
	// state describes the child. After a rejection, a change triggers an early retry.
	state string
	send  func(context.Context) error
}

// attempt is the result of the latest delivery with a name.
type attempt struct {
	version
	state string
	// progress describes the transfer of an image.
	progress string
	// refusal is the reason why the child rejected the delivery. next is the time of the next retry, and failures
	// counts the rejections of this version.
	refusal  string
	next     time.Time
	failures int
}

func (m *manager) attempt(id, name string) attempt {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.given[[2]string{id, name}]
}

func (m *manager) setAttempt(id, name string, a attempt) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.given[[2]string{id, name}] = a
}

func (m *manager) setProgress(id, name, text string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	a := m.given[[2]string{id, name}]
	a.progress = text
	m.given[[2]string{id, name}] = a
}

// deliver sends a child the policy and the apps that it lacks, and the orders to remove others, until its session ends.
func (m *manager) deliver(ctx context.Context, id string, s *session) {
	for {
		next := time.Duration(0)
		for _, d := range m.due(id, s) {
			last := m.attempt(id, d.name)
			switch wait := time.Until(last.next); {
			case last.version != d.version:
				m.setAttempt(id, d.name, attempt{}) // the last refusal was about another revision
				last = attempt{version: d.version}
			case last.refusal == "": // accepted; the next summary will confirm it
				continue
			case wait > 0 && last.state == d.state:
				next = loop.Earlier(next, wait)
				continue
			}
			last.refusal = ""
			last.progress = ""
			last.state = d.state
			switch err := d.send(ctx); {
			case ctx.Err() != nil || s.http.Err() != nil:
				return // not a rejection: the next session resends it immediately
			case errors.Is(err, errSuperseded):
				last = attempt{}
			case err != nil:
				last.refusal = err.Error()
				pause := doubling.Nth(firstResend, lastResend, last.failures)
				last.failures++
				last.next = time.Now().Add(pause)
				next = loop.Earlier(next, pause)
				m.h.Logger.Info("child cluster rejected an app or policy",
					"cluster", m.name(id), "name", d.name, "error", err)
			}
			m.setAttempt(id, d.name, last)
			m.h.Changed() // a canary's rejection is an alert
		}
		if !loop.Wait(ctx, s.news, next) {
			return
		}
	}
}

// due returns a child's deliveries, and forgets the attempts of all others.
func (m *manager) due(id string, s *session) []delivery {
	summary := m.lastSummary(s)
	r, ok := m.children.Get(id)
	if summary == nil || !ok {
		return nil
	}
	c := workload.ChildCluster{ID: id, Name: r.Value.Name, Labels: r.Value.Labels, Summary: *summary}
	all := append(m.duePolicy(c, s), m.dueApps(c, s)...)
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.given, func(key [2]string, _ attempt) bool {
		return key[0] == id && !slices.ContainsFunc(all, func(d delivery) bool { return d.name == key[1] })
	})
	return all
}

// childAPI sends requests to a child on behalf of an administrator of the parent.
type childAPI struct {
	session *session
	user    string
	// rights limits the requests as for a user who is not an administrator.
	rights *auth.Rights
}

// Do implements op.Doer.
func (c childAPI) Do(ctx context.Context, method, path string, in, out any) (*time.Time, error) {
	ctx, cancel := context.WithTimeout(ctx, giveTimeout)
	defer cancel()
	var body []byte
	if in != nil {
		var err error
		if body, err = json.Marshal(in); err != nil {
			return nil, err
		}
	}
	return nil, c.send(ctx, method, path, "application/json", bytes.NewReader(body), out)
}

func (c childAPI) send(ctx context.Context, method, path, contentType string, body io.Reader, out any) error {
	q, err := http.NewRequestWithContext(ctx, method, "http://cluster"+path, body)
	if err != nil {
		return err
	}
	q.Header.Set("Content-Type", contentType)
	q.Header.Set(workload.UserHeader, c.user)
	if c.rights != nil {
		text, _ := json.Marshal(c.rights) // cannot fail
		q.Header.Set(workload.RightsHeader, string(text))
	}
	res, err := c.session.RoundTrip(q)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode < http.StatusMultipleChoices {
		if out == nil {
			return nil
		}
		return json.NewDecoder(io.LimitReader(res.Body, maxAnswer)).Decode(out)
	}
	text, err := io.ReadAll(io.LimitReader(res.Body, maxReason))
	var problem api.Problem
	switch {
	case err != nil:
		return err
	case json.Unmarshal(text, &problem) == nil:
		return problem.Err()
	case len(text) == 0:
		return errors.New(res.Status)
	}
	return errors.New(string(text))
}

// receive is the child's side of a delivery.
func receive[T any](apply func(context.Context, T) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var value T
		in := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxDelivery))
		in.DisallowUnknownFields() // do not silently drop fields from a newer parent
		err := in.Decode(&value)
		if err == nil {
			err = apply(r.Context(), value)
		}
		if err != nil {
			w.WriteHeader(http.StatusConflict)
			_, _ = io.WriteString(w, err.Error())
			return
		}
		w.WriteHeader(http.StatusNoContent)
	}
}
