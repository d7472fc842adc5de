package rest

import (
	"bytes"
	"encoding"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/api/piccolov1"
	"piccolo.io/piccolo/topology"
)

// Limits on request bodies.
const (
	// maxBody, maxRegistration and maxSignIn are in bytes.
	maxBody         = 1 << 20
	maxRegistration = 256 << 10
	maxSignIn       = 4 << 10
	// maxDepth limits the nesting of objects and arrays. Valid requests need 3 levels.
	maxDepth = 32
	// maxObjects limits the objects in a body. An object of two bytes can use a kilobyte of memory when decoded.
	maxObjects = 10_000
)

// decodeJSON decodes the body into a pointer to a struct. It is stricter than encoding/json: it rejects unknown,
// misspelled and duplicate fields, deep nesting, NUL characters and trailing data.
func decodeJSON(c call, into any) error {
	types := []string{"application/json"}
	if c.Method == http.MethodPatch {
		types = []string{"application/merge-patch+json", "application/json"}
	}
	limit := int64(maxBody)
	switch into.(type) {
	case *api.SignInRequest, *api.ConsoleSignIn:
		limit = maxSignIn
	}
	body, err := readBody(c, limit, types...)
	if err != nil {
		return err
	}
	if patch, ok := into.(*api.NodePatch); ok {
		*patch, err = parsePatch(body)
		return err
	}
	return unmarshal(body, into)
}

func unmarshal(body []byte, into any) error {
	if err := checkJSON(body, reflect.TypeOf(into).Elem()); err != nil {
		return err
	}
	if err := json.Unmarshal(body, into); err != nil {
		return explainJSON(err)
	}
	return nil
}

// readBody reads the whole body, subject to the size and time limits.
func readBody(c call, limit int64, types ...string) ([]byte, error) {
	header := c.Header.Get("Content-Type")
	media, params, err := mime.ParseMediaType(header)
	charset := params["charset"]
	isUTF8 := charset == "" || strings.EqualFold(charset, "utf-8")
	if err != nil || !slices.Contains(types, media) || !isUTF8 {
		return nil, &statusError{http.StatusUnsupportedMediaType,
			api.Invalidf("unsupported content type %q", topology.Shorten(header)).
				WithHint("send %s", strings.Join(types, " or "))}
	}
	body, err := io.ReadAll(http.MaxBytesReader(c.w, c.Body, limit))
	switch {
	case errors.As(err, new(*http.MaxBytesError)):
		return nil, &api.Error{Kind: api.KindTooLarge, Message: fmt.Sprintf("the body is larger than %d bytes", limit)}
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil, &statusError{http.StatusRequestTimeout, api.Invalidf("timed out reading the body")}
	case err != nil:
		return nil, api.Invalidf("cannot read the body: %w", err)
	}
	// The read deadline must not cut off a slow response.
	_ = http.NewResponseController(c.w).SetReadDeadline(time.Time{})
	if len(bytes.TrimSpace(body)) == 0 {
		return nil, api.Invalidf("the body is empty: expected a JSON object")
	}
	return body, nil
}

// checkJSON validates body as a single JSON object for a struct of type t. If t is nil, any fields are accepted.
func checkJSON(body []byte, t reflect.Type) error {
	if !utf8.Valid(body) {
		return api.Invalidf("the body is not valid UTF-8")
	}
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.UseNumber()
	w := &walker{dec: dec, known: map[reflect.Type]structFields{}}
	first, err := dec.Token()
	if err != nil {
		return explainJSON(err)
	}
	if first != json.Delim('{') {
		return api.Invalidf("the body is not a JSON object")
	}
	if err := w.object(t, "", 1); err != nil {
		return err
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return api.Invalidf("unexpected data after the JSON object at byte %d", dec.InputOffset())
	}
	return nil
}

// walker traverses a JSON document together with its target type.
type walker struct {
	dec *json.Decoder
	// known caches the fields of each struct type, since a body can contain very many values of one type.
	known map[reflect.Type]structFields
	// objects counts the objects seen so far.
	objects int
}

// structFields holds the JSON field names of a struct and their types.
type structFields struct {
	names []string
	types map[string]reflect.Type
	// other is the type of every field if types is nil. It is nil if that type is unknown.
	other reflect.Type
}

func (w *walker) value(t reflect.Type, path string, depth int) error {
	if of := indirect(t); of != nil && of.Kind() == reflect.Struct { // null uses as much memory as an object
		if w.objects++; w.objects > maxObjects {
			return api.Invalidf("field %s: more than %d objects in one request", topology.Shorten(path), maxObjects)
		}
	}
	token, err := w.dec.Token()
	if err != nil {
		return explainJSON(err)
	}
	switch token {
	case json.Delim('{'):
		return w.object(t, path, depth+1)
	case json.Delim('['):
		if depth >= maxDepth {
			return tooDeep(path)
		}
		elem := indirect(t)
		if elem != nil && (elem.Kind() == reflect.Slice || elem.Kind() == reflect.Array) {
			elem = elem.Elem()
		} else {
			elem = nil
		}
		for i := 0; w.dec.More(); i++ {
			if err := w.value(elem, fmt.Sprintf("%s[%d]", path, i), depth+1); err != nil {
				return err
			}
		}
		_, err = w.dec.Token()
		return explainJSON(err)
	}
	if s, ok := token.(string); ok && strings.ContainsRune(s, 0) {
		return api.Invalidf("field %s contains a NUL character", path)
	}
	return nil
}

// object validates an object after its opening brace.
func (w *walker) object(t reflect.Type, path string, depth int) error {
	if depth > maxDepth {
		return tooDeep(path)
	}
	fields := w.fields(t)
	seen := map[string]bool{}
	for w.dec.More() {
		token, err := w.dec.Token()
		if err != nil {
			return explainJSON(err)
		}
		key, _ := token.(string)
		at := topology.Shorten(strings.TrimPrefix(path+"."+key, "."))
		switch {
		case strings.ContainsRune(key, 0):
			return api.Invalidf("field %q contains a NUL character", at)
		case seen[key]:
			return api.Invalidf("duplicate field %q", at)
		}
		seen[key] = true
		next, ok := fields.types[key]
		if fields.types == nil {
			next = fields.other
		} else if !ok {
			return api.Invalidf("unknown field %q", at).WithHint("valid fields: %s", strings.Join(fields.names, ", "))
		}
		if err := w.value(next, at, depth); err != nil {
			return err
		}
	}
	_, err := w.dec.Token()
	return explainJSON(err)
}

func tooDeep(path string) error {
	return api.Invalidf("field %s is nested deeper than %d levels", topology.Shorten(path), maxDepth)
}

// fields returns the fields of t. Types other than structs accept any name.
func (w *walker) fields(t reflect.Type) structFields {
	t = indirect(t)
	switch {
	case t != nil && t.Kind() == reflect.Map:
		return structFields{other: t.Elem()}
	case t == nil || t.Kind() != reflect.Struct:
		return structFields{}
	case w.known[t].types != nil:
		return w.known[t]
	}
	out := structFields{types: map[string]reflect.Type{}}
	for _, f := range reflect.VisibleFields(t) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if !f.IsExported() || f.Anonymous || name == "-" || name == "" {
			continue
		}
		out.names = append(out.names, name)
		out.types[name] = f.Type
	}
	w.known[t] = out
	return out
}

// indirect dereferences pointer types. It returns nil for a type with a custom unmarshaler, whose fields are unknown.
func indirect(t reflect.Type) reflect.Type {
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t == nil {
		return nil
	}
	p := reflect.PointerTo(t)
	if p.Implements(reflect.TypeFor[json.Unmarshaler]()) || p.Implements(reflect.TypeFor[encoding.TextUnmarshaler]()) {
		return nil
	}
	return t
}

// explainJSON converts an encoding/json error to a message that does not mention Go types.
func explainJSON(err error) error {
	var syntax *json.SyntaxError
	var mismatch *json.UnmarshalTypeError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &syntax):
		return api.Invalidf("the body is not valid JSON: %s, at byte %d", syntax, syntax.Offset)
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return api.Invalidf("the body is not valid JSON: unexpected end of JSON input")
	case errors.As(err, new(base64.CorruptInputError)):
		return api.Invalidf("the content is not valid base64").WithHint("encode it with `base64 -w0 FILE`")
	case errors.As(err, &mismatch) && mismatch.Field == "":
		return api.Invalidf("a value cannot be %s: expected %s", describeValue(mismatch.Value), describeType(mismatch.Type))
	case errors.As(err, &mismatch):
		return api.Invalidf("field %q cannot be %s: expected %s",
			topology.Shorten(mismatch.Field), describeValue(mismatch.Value), describeType(mismatch.Type))
	}
	return api.Invalidf("invalid body: %w", err)
}

// describeValue adds an article to encoding/json's description of a value.
func describeValue(value string) string {
	if value == "object" || value == "array" {
		return "an " + value
	}
	return "a " + topology.Shorten(value)
}

func describeType(t reflect.Type) string {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch t.Kind() {
	case reflect.String:
		return "a string"
	case reflect.Bool:
		return "true or false"
	case reflect.Slice, reflect.Array:
		return "an array"
	case reflect.Struct, reflect.Map:
		return "an object"
	}
	return "an integer in the valid range"
}

// parsePatch decodes a JSON merge patch (RFC 7396) for a node.
func parsePatch(body []byte) (api.NodePatch, error) {
	var patch api.NodePatch
	if err := unmarshal(body, &patch); err != nil {
		return api.NodePatch{}, err
	}
	// In a merge patch, null removes a field. The decoded struct cannot distinguish null from an absent field.
	var raw map[string]json.RawMessage
	if err := json.Unmarshal(body, &raw); err != nil {
		return api.NodePatch{}, explainJSON(err)
	}
	for field, value := range raw {
		if string(value) != "null" {
			continue
		}
		switch field {
		case "log_level":
			patch.LogLevel = new(string)
		case "ports":
			patch.Ports = new(topology.PortList)
		case "status":
			return api.NodePatch{}, api.Invalidf("field \"status\" cannot be null").
				WithHint("use one of %s, %s, %s", topology.StatusMaintenance, topology.StatusReady,
					topology.StatusInitializing)
		default:
			return api.NodePatch{}, api.Invalidf("field %q cannot be null", field).
				WithHint("set a single label to null to remove it")
		}
	}
	return patch, nil
}

// registerNode admits a new or returning node. The body carries the credential. The request and response are the
// messages of the RegisterNode gRPC call, encoded as protobuf JSON with the field names of the proto file.
var registerNode = op.Op[op.None, op.None]{
	ID: "registerNode", Route: "POST /api/v1/nodes/register", Summary: "register a node",
	ServedBy: op.AnyNode, Flags: op.Public | op.NoWait, Audit: op.Unaudited[op.None],
}

func (h *Handler) register(c call, _ op.None) error {
	body, err := readBody(c, maxRegistration, "application/json")
	if err != nil {
		return err
	}
	request, err := parseRegistration(body)
	if err != nil {
		return err
	}
	registration, err := request.Registration()
	if err != nil {
		return api.Invalidf("register: %w", err)
	}
	admission, err := h.opts.Service.Register(c.Context(), c.principal, c.TLS, registration)
	if err != nil {
		return err
	}
	encoding := protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}
	b, err := encoding.Marshal(piccolov1.FromAdmission(admission))
	if err != nil {
		return fmt.Errorf("encode response: %w", err)
	}
	// protojson deliberately randomizes its whitespace.
	var out bytes.Buffer
	if err := json.Compact(&out, b); err != nil {
		return fmt.Errorf("encode response: %w", err)
	}
	out.WriteByte('\n')
	writeBytes(c.w, http.StatusOK, "application/json", out.Bytes())
	return nil
}

func parseRegistration(body []byte) (*piccolov1.NodeRegistrationRequest, error) {
	if err := checkJSON(body, nil); err != nil {
		return nil, err
	}
	request := new(piccolov1.NodeRegistrationRequest)
	if err := protojson.Unmarshal(body, request); err != nil {
		// The message begins with "proto:" and either a normal or a non-breaking space.
		text := strings.TrimLeft(strings.TrimPrefix(err.Error(), "proto:"), " \u00a0")
		return nil, api.Invalidf("invalid registration request: %s", strings.ReplaceAll(text, "\u00a0", " "))
	}
	return request, nil
}
