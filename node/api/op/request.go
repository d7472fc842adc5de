package op

import (
	"context"
	"fmt"
	"net/url"
	"reflect"
	"strings"
	"time"
)

// The parts of an HTTP request, which are also the names of the struct tags.
const (
	InPath     = "path"
	InQuery    = "query"
	InBody     = "body"
	InUpload   = "upload"
	InDownload = "download"
)

// Param is a path parameter, a query parameter, a stream or the JSON body of a request.
type Param struct {
	In, Name string
	// Field has no Index if the parameter is the whole request.
	Field reflect.StructField
}

// Of returns the parameter's value in a request.
func (p Param) Of(in reflect.Value) reflect.Value {
	if len(p.Field.Index) == 0 {
		return in
	}
	return in.FieldByIndex(p.Field.Index)
}

// Params returns the parameters of the request type in field order, followed by the body, if there is one.
func (s *Spec) Params() (params []Param) {
	whole := reflect.StructField{Type: s.In}
	if s.In.Kind() == reflect.String {
		_, rest, _ := strings.Cut(s.Route, "{")
		name, _, _ := strings.Cut(rest, "}")
		return []Param{{InPath, name, whole}}
	}
	var body reflect.StructField
	for _, f := range reflect.VisibleFields(s.In) {
		switch tag := f.Tag.Get; {
		case tag(InPath) != "":
			params = append(params, Param{InPath, tag(InPath), f})
		case tag(InQuery) != "":
			params = append(params, Param{InQuery, tag(InQuery), f})
		case tag(InUpload) != "":
			params = append(params, Param{In: InUpload, Field: f})
		case tag(InDownload) != "":
			params = append(params, Param{In: InDownload, Field: f})
		case tag(InBody) != "":
			body = f
		case tag("json") != "" && tag("json") != "-" && body.Type == nil:
			body = whole
		}
	}
	if body.Type != nil {
		params = append(params, Param{In: InBody, Field: body})
	}
	return params
}

// Encode returns the path, with its query, and the body of the HTTP request for in. The body is nil if there is none.
func (s *Spec) Encode(in any) (path string, body any) {
	path = s.Path()
	query := url.Values{}
	for _, p := range s.Params() {
		switch v := p.Of(reflect.ValueOf(in)); {
		case p.In == InPath:
			path = strings.Replace(path, "{"+p.Name+"}", url.PathEscape(v.String()), 1)
		case p.In == InBody, p.In == InUpload:
			body = v.Interface()
		case p.In == InDownload:
		case !v.IsZero() || p.Field.Tag.Get("default") != "":
			query[p.Name] = queryValues(v.Interface())
		}
	}
	if text := query.Encode(); text != "" {
		path += "?" + text
	}
	return path, body
}

func queryValues(v any) []string {
	switch v := v.(type) {
	case []string:
		return v
	case time.Time:
		return []string{v.UTC().Format(time.RFC3339Nano)}
	}
	return []string{fmt.Sprint(v)}
}

// Doer sends an HTTP request. client.HTTP is one.
type Doer interface {
	Do(ctx context.Context, method, path string, in, out any) (asOf *time.Time, err error)
}

// Call sends the request to a server and returns its response.
func (o *Op[In, Out]) Call(ctx context.Context, c Doer, in In) (out Out, err error) {
	_, err = o.Spec().Send(ctx, c, in, &out)
	return out, err
}

// Send is the non-generic form of Op.Call. It decodes the response into out, a pointer to the response type. If the
// response is not live, asOf is the time of the server's last contact with a master.
func (s *Spec) Send(ctx context.Context, c Doer, in, out any) (asOf *time.Time, err error) {
	if s.Out == reflect.TypeFor[None]() {
		out = nil
	}
	if isSet(s.repeatable) && call(s.repeatable, in)[0].Bool() {
		ctx = context.WithValue(ctx, repeatableKey{}, true)
	}
	path, body := s.Encode(in)
	if streamer, ok := c.(Streamer); ok && s.Is(Long) {
		for _, p := range s.Params() {
			if p.In == InDownload {
				out = p.Of(reflect.ValueOf(in)).Interface()
			}
		}
		return nil, streamer.Stream(ctx, s.Method(), path, body, out)
	}
	return c.Do(ctx, s.Method(), path, body, out)
}
