package compose

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"

	"piccolo.io/piccolo/topology/textfile"
)

// extractEnvFiles removes the env_file lists from the model, and returns them by the path of their container.
// compose-go reads only UTF-8, and supports the raw format only through a global table.
func extractEnvFiles(model map[string]any) map[string][]types.EnvFile {
	taken := map[string][]types.EnvFile{}
	for _, c := range containers(model) {
		entries, _ := c.keys["env_file"].([]any)
		var files []types.EnvFile
		for _, entry := range entries {
			long, _ := entry.(map[string]any)
			path, _ := long["path"].(string)
			format, _ := long["format"].(string)
			files = append(files, types.EnvFile{
				Path:     path,
				Format:   format,
				Required: fmt.Sprint(long["required"]) != "false",
			})
		}
		if len(files) > 0 {
			taken[strings.Join(c.path, "/")] = files
			delete(c.keys, "env_file")
		}
	}
	return taken
}

// readEnvFiles adds the variables of the files from extractEnvFiles to the service's environment, with compose-go's
// precedence.
func (s *service) readEnvFiles() {
	files := s.containerEnvFiles[strings.Join(append([]string{"services", s.written}, s.hookPath...), "/")]
	if files == nil {
		return
	}
	own := s.in.Environment.ToMapping()
	vars := s.in.Environment.ToMapping()
	known := s.env.Clone().Merge(own)
	for _, f := range files {
		text, err := os.ReadFile(f.Path)
		text = textfile.Decode(text)
		switch name := display(f.Path, s.dir); {
		case errors.Is(err, fs.ErrNotExist) && !bool(f.Required):
			continue
		case errors.Is(err, fs.ErrNotExist):
			err = fmt.Errorf("env file %s not found", name)
		case err == nil && f.Format == "raw":
			err = parseRaw(string(text), name, vars, known.Resolve)
		case err == nil:
			err = dotenv.ParseWithFormat(bytes.NewReader(text), name, vars, known.Resolve, f.Format)
		}
		if err != nil {
			s.fail(err.Error(), "", "env_file")
		}
	}
	s.in.Environment = vars.ToMappingWithEquals().OverrideBy(s.in.Environment)
	s.in.EnvFiles = files
}

// parseRaw reads an env file as `docker run --env-file` does: a value is the rest of its line, and a name alone takes
// its value from the environment. Errors do not quote the line, which may be a password.
func parseRaw(text, file string, vars map[string]string, lookup func(string) (string, bool)) error {
	for n, line := range strings.Split(text, "\n") {
		line = strings.TrimLeftFunc(strings.TrimSuffix(line, "\r"), unicode.IsSpace)
		name, value, set := strings.Cut(line, "=")
		switch {
		case !utf8.ValidString(line):
			return fmt.Errorf("%s: line %d is not valid UTF-8; %s", file, n+1, saveAsUTF8)
		case line == "" || line[0] == '#':
			continue
		case name == "" || strings.ContainsAny(name, " \t"):
			return fmt.Errorf("%s: line %d must have the form NAME=VALUE, without spaces in the name", file, n+1)
		case !set:
			value, set = lookup(name)
		}
		if set {
			vars[name] = value
		}
	}
	return nil
}
