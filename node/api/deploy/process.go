package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload/compose"
)

// maxMemory is what the process may take of the daemon's service, which is ended as a whole when that has too much.
const maxMemory = 48 << 20

// Main is the process that a Reader starts. The process must end when it returns.
func Main(ctx context.Context, in io.Reader, out io.Writer) error {
	debug.SetMemoryLimit(maxMemory * 2 / 3)
	done := make(chan error, 1)
	go func() { done <- answer(ctx, json.NewDecoder(in), out) }()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	samples := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	for {
		select {
		case err := <-done:
			return err
		case <-tick.C:
			if metrics.Read(samples); samples[0].Value.Uint64()-samples[1].Value.Uint64() > maxMemory {
				return errors.New("the files take too much memory")
			}
		}
	}
}

func answer(ctx context.Context, from *json.Decoder, out io.Writer) error {
	var q question
	if err := from.Decode(&q); err != nil {
		return fmt.Errorf("read what the daemon asks: %w", err)
	}
	var lost error
	o := q.options()
	o.Keep = func(app, service string) (home compose.Home) {
		lost = cmp.Or(lost, json.NewEncoder(out).Encode(message{App: app, Service: service}), from.Decode(&home))
		return home
	}
	read, err := compose.Load(ctx, o)
	m := message{Result: &read}
	if err = cmp.Or(lost, err, deployable(read)); err != nil {
		m = message{Error: strings.NewReplacer(q.Upload.files()+"/", "", q.Upload.files(), "the upload", "name the file with -f", "choose the Compose file").Replace(err.Error())}
	}
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	// What is mounted by a relative path must be the same directory of a board at each deploy, and not another app's.
	home, dir, files := path.Join(appsDir, read.App.Name), inJSON(o.Dir), inJSON(q.Upload.files())
	_, err = strings.NewReplacer(
		dir+"/", home+"/", dir+`"`, home+`"`, files+"/", home+"/.above/", files+`"`, home+`/.above"`, inJSON(string(q.Upload)), "",
	).WriteString(out, string(text)+"\n")
	return err
}

func inJSON(s string) string {
	quoted, _ := json.Marshal(s) // a text
	return string(quoted[1 : len(quoted)-1])
}

func (q question) options() compose.Options {
	o := compose.Options{Within: string(q.Upload), Dir: q.Upload.files(), ProjectName: q.Name}
	for _, name := range q.Files {
		o.Files = append(o.Files, filepath.Join(q.Upload.files(), name))
	}
	if len(o.Files) > 0 {
		o.Dir = filepath.Dir(o.Files[0])
	}
	for _, name := range []string{filepath.Join(o.Dir, ".env"), q.Upload.variables()} {
		if info, err := os.Stat(name); err == nil && !info.IsDir() {
			o.EnvFiles = append(o.EnvFiles, name)
		}
	}
	return o
}

// deployable refuses what only the command line can deploy.
func deployable(read compose.Result) error {
	switch {
	case read.App.Name == unnamed:
		return errors.New("the app has no name with a letter a to z or a digit in it: give it one, here or with name: in the file")
	case len(read.Builds) > 0:
		return fmt.Errorf("the image of service %s is to be built, which a master does not do: use `piccolo deploy` on your machine, or name an image", read.Builds[0].Service)
	}
	return nil
}
