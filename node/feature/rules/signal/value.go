package signal

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/rule"
)

// Parse converts text to a value of the same type as def. Errors do not quote the text.
func Parse(def any, text string) (any, error) {
	switch def.(type) {
	case bool:
		switch strings.ToLower(text) {
		case "true", "on", "1":
			return true, nil
		case "false", "off", "0":
			return false, nil
		}
		return nil, errors.New("must be true or false")
	case float64:
		n, err := strconv.ParseFloat(text, 64)
		if err != nil || rule.CheckValue(n) != nil {
			return nil, errors.New("must be a number")
		}
		return n, nil
	}
	return text, rule.CheckValue(text)
}

// decode extracts a signal's value from a payload. An empty payload, which deletes a retained message,
// gives the default.
func decode(s workload.Signal, payload []byte) (any, error) {
	switch {
	case len(payload) == 0:
		return s.Default, nil
	case s.Field == "":
		return Parse(s.Default, strings.TrimSpace(string(payload)))
	}
	for name := range strings.SplitSeq(s.Field, ".") {
		var object map[string]json.RawMessage
		if json.Unmarshal(payload, &object) != nil || object[name] == nil {
			return nil, fmt.Errorf("must be a JSON object with the field %s", s.Field)
		}
		payload = object[name]
	}
	var text string
	if payload[0] == '"' && json.Unmarshal(payload, &text) == nil {
		return Parse(s.Default, text)
	}
	if _, isText := s.Default.(string); isText {
		return nil, errors.New("must be text")
	}
	return Parse(s.Default, string(payload))
}
