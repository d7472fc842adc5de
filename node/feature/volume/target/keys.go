package target

import (
	"cmp"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"piccolo.io/piccolo/topology/lean"
)

var (
	// assignment matches a line of an INI or YAML file, or one that sets a variable in sh, cmd or PowerShell.
	assignment = lean.Regexp(`(?i)^(?:export\s+|set\s+|\$env:)?([\w -]+?)\s*[=:]\s*(?:"([^"]*)"|'([^']*)'|(.*?))(?:\s+[#;].*)?$`)
	member     = lean.Regexp(`"(\w+)"\s*:\s*("(?:[^"\\]|\\.)*")`)
	section    = lean.Regexp(`^\[\s*(?:profile\s+)?(.*?)\s*\]`)
)

// keys is one profile of a credentials file.
type keys struct {
	AccessKeyID, SecretAccessKey, SessionToken, Region string
	// repeated is set if the profile has several access keys or secret keys.
	repeated bool
}

// ReadKeys sets the S3 keys, and the region unless it is set, from a file in any form that AWS provides: a credentials
// file, shell commands, the console's CSV, or the CLI's JSON or YAML. Of several profiles it takes the given one, or
// "default". Its errors quote no key.
func (c *Config) ReadKeys(text, profile string) error {
	text = strings.Map(normalizeRune, text)
	profiles := readProfiles(text)
	names := slices.Sorted(maps.Keys(profiles))
	k, found := profiles[cmp.Or(profile, "default")]
	switch {
	case len(names) == 0:
		k = cmp.Or(readJSON(text), readCSV(text, ','), readCSV(text, ';'), readCSV(text, '\t'))
	case len(names) == 1:
		k = profiles[names[0]]
	case !found:
		return fmt.Errorf("it has the profiles %.40q: set AWS_PROFILE to one of them", names)
	}
	switch {
	case k.AccessKeyID == "" || k.SecretAccessKey == "":
		return errors.New("it must have the lines aws_access_key_id=… and aws_secret_access_key=…, " +
			"or be the CSV or JSON file from AWS")
	case strings.ContainsFunc(k.AccessKeyID+k.SecretAccessKey, unicode.IsControl):
		return errors.New("a key contains a control character: copy it again")
	case k.repeated:
		return errors.New("it has several keys: remove all but one")
	case k.SessionToken != "":
		return errors.New("keys with a session token (aws_session_token) expire, and backups would then fail: " +
			"create an access key for an IAM user")
	}
	c.AccessKey = k.AccessKeyID
	c.SecretKey = k.SecretAccessKey
	c.Region = cmp.Or(c.Region, k.Region)
	return nil
}

// normalizeRune undoes what editors and web pages do to spaces, quotes and line ends.
func normalizeRune(r rune) rune {
	switch {
	case r == '\r':
		return '\n'
	case r == '“', r == '”':
		return '"'
	case r == '‘', r == '’':
		return '\''
	case unicode.Is(unicode.Zs, r):
		return ' '
	case unicode.Is(unicode.Cf, r):
		return -1
	}
	return r
}

// set stores a value under any spelling of its name, and ignores other names.
func (k *keys) set(name, value string) {
	if value = strings.TrimSpace(value); value == "" {
		return
	}
	switch strings.TrimPrefix(strings.NewReplacer("_", "", "-", "", " ", "").Replace(strings.ToLower(name)), "aws") {
	case "accesskeyid":
		k.repeated = k.repeated || k.AccessKeyID != ""
		k.AccessKeyID = value
	case "secretaccesskey", "secretkey":
		k.repeated = k.repeated || k.SecretAccessKey != ""
		k.SecretAccessKey = value
	case "sessiontoken":
		k.SessionToken = value
	case "region":
		k.Region = value
	case "defaultregion":
		k.Region = cmp.Or(k.Region, value)
	}
}

// readProfiles returns the profiles that have an access key.
func readProfiles(text string) map[string]keys {
	profiles := map[string]keys{}
	name := "default"
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if m := section.FindStringSubmatch(line); m != nil {
			name = m[1]
		} else if m := assignment.FindStringSubmatch(line); m != nil {
			k := profiles[name]
			k.set(m[1], m[2]+m[3]+m[4])
			profiles[name] = k
		}
	}
	maps.DeleteFunc(profiles, func(_ string, k keys) bool { return k.AccessKeyID == "" })
	return profiles
}

// readJSON reads the string members at any depth, because each command of the CLI nests them differently.
func readJSON(text string) (k keys) {
	for _, m := range member.Compiled().FindAllStringSubmatch(text, -1) {
		if value := ""; json.Unmarshal([]byte(m[2]), &value) == nil {
			k.set(m[1], value)
		}
	}
	return k
}

// readCSV reads the rows below the one that names the column of the access key.
func readCSV(text string, separator rune) (k keys) {
	r := csv.NewReader(strings.NewReader(text))
	r.Comma = separator
	r.Comment = '#'
	r.FieldsPerRecord = -1
	r.LazyQuotes = true
	r.TrimLeadingSpace = separator != '\t'
	rows, _ := r.ReadAll() // another form has no keys
	var header []string
	for _, row := range rows {
		if len(row) < 2 {
			continue
		}
		var named keys
		for _, cell := range row {
			named.set(cell, cell)
		}
		if named.AccessKeyID != "" {
			header = row
			continue
		}
		for i := range min(len(header), len(row)) {
			k.set(header[i], row[i])
		}
	}
	return k
}
