package featuretest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/api/rest"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/topology"
)

// As returns a client for [op.Op.Call]. Its user is named after the role, and is limited to apps if any are given.
func (c *Cluster) As(role auth.Role, apps ...string) op.Doer {
	return c.client(c.Service, auth.Holder(string(role), auth.Rights{Role: role, Apps: apps}))
}

// Sub returns the client of root on a sub that has the same features.
func (c *Cluster) Sub() op.Doer {
	return c.client(c.Main.SubService(), auth.Local(c.Main.ID, topology.RoleSub))
}

// SubService returns the API that n serves as a sub. Its view of the cluster is the master's.
func (n *Node) SubService() *api.Service {
	return n.c.serve(nil, api.Options{Self: self{n, topology.RoleSub}, Streams: n.c.Master})
}

func (c *Cluster) client(s *api.Service, p auth.Principal) op.Doer {
	return client{c.Handler(func(o *rest.HandlerOptions) {
		o.Service = s
		o.Authenticate = func(context.Context, string) (auth.Principal, error) { return p, nil }
	})}
}

// client calls a handler without a network connection.
type client struct{ handler http.Handler }

func (c client) Do(ctx context.Context, method, path string, in, out any) (*time.Time, error) {
	var body bytes.Buffer
	if in != nil {
		if err := json.NewEncoder(&body).Encode(in); err != nil {
			return nil, err
		}
	}
	r := httptest.NewRequestWithContext(ctx, method, "https://localhost"+path, &body)
	w := httptest.NewRecorder()
	r.Header.Set("Authorization", "Bearer test")
	r.Header.Set("Content-Type", "application/json")
	c.handler.ServeHTTP(w, r)
	switch {
	case w.Code >= http.StatusBadRequest:
		var problem api.Problem
		err := json.Unmarshal(w.Body.Bytes(), &problem)
		return nil, errors.Join(problem.Err(), err)
	case out == nil:
		return nil, nil
	}
	return nil, json.Unmarshal(w.Body.Bytes(), out)
}
